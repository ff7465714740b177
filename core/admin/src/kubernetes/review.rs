//! Collects the objects of a plan, reads what they depend on, and decides their order.

use super::key::{Key, Kind, REGISTRY};
use super::object::Object;
use super::order::{self, Entry, Placement};
use super::risks::{Risk, Risks};
use super::services::{self, Addresses, Clash};
use super::volumes::{self, Claim};
use crate::escape;
use crate::plan::{Header, Skip, Step};
use raft_kv_protocol::api::{Item, RangeResult, Read};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::request::Response;
use std::collections::{BTreeMap, BTreeSet};

/// How long controllers get to react before the keys are read again, in milliseconds. The garbage
/// collector needs the longer time, because it makes several requests for each object.
const REREAD_AFTER_MS: u32 = 2_000;
const REREAD_DEPENDENTS_AFTER_MS: u32 = 5_000;

/// Makes a plan safe for Kubernetes. It leaves a plan of other keys as it is.
///
/// The driver [adds](Review::add) all steps, sends each [`Review::next_read`], passes the response
/// to [`Review::on_response`], and then calls [`Review::finish`]. The review keeps a few hundred
/// bytes for each object, and no values.
#[derive(Default)]
pub struct Review {
    steps: usize,
    entries: Vec<Entry>,
    deletes_object: bool,
    /// The keys of the namespaces that have objects in the plan, before and after they are read.
    unread_namespaces: BTreeSet<Bytes>,
    namespaces: BTreeMap<Bytes, Phase>,
    /// The claims whose volumes are not read yet, the next one last.
    claims: Vec<Claim>,
    addresses: Addresses,
    /// The keys of the Services that the plan changes or deletes, which frees their addresses.
    replaced_services: BTreeSet<Bytes>,
    clashes: BTreeMap<Bytes, String>,
    /// The risks of each Service that returns, unless it is skipped.
    service_risks: Vec<(Bytes, Risk)>,
    risks: Risks,
}

/// What a namespace is now.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Active,
    Terminating,
    Absent,
}

impl Review {
    /// Adds the next step. If that belongs to an election, it is marked as skipped.
    pub fn add(&mut self, step: &mut Step) {
        let index = self.steps;
        self.steps += 1;
        let kind = Key::new(&step.key).kind();
        let current = step.new.as_ref().and_then(Object::of);
        // An old holder in a Lease that is in use would give its election two leaders.
        if kind == Kind::Election
            && (current.is_some() || (step.new.is_some() && step.key.starts_with(REGISTRY)))
        {
            step.skip = Some(Skip::Lock);
        }
        if step.skip.is_some() {
            return;
        }
        if kind == Kind::Service && current.is_some() {
            self.replaced_services.insert(step.key.clone());
        }
        self.deletes_object |= step.old.is_none() && current.is_some();
        if let Some(item) = &step.old
            && let Some(object) = Object::of(item)
        {
            let stays =
                |current: Object<'_>| current.uid() == object.uid() && !current.is_terminating();
            self.add_object(index, item, &object, !current.is_some_and(stays));
        }
    }

    /// The read to send, or `None` if the review can finish. A failed read may be repeated.
    pub fn next_read(&self) -> Option<Read> {
        let key = self.unread_namespaces.first().or(self.claims.last().map(|claim| &claim.volume));
        key.cloned().map(Read::get).or_else(|| self.addresses.next_read())
    }

    /// Handles the response to that read. What the user may not read becomes a warning.
    ///
    /// # Errors
    ///
    /// The read has failed for another reason.
    pub fn on_response(&mut self, response: Response) -> Result<(), Error> {
        let page: Option<RangeResult> = match response {
            Err(Error::Auth { reason: AuthError::PermissionDenied }) => None,
            response => Some(response?.try_into()?),
        };
        if let Some(key) = self.unread_namespaces.pop_first() {
            let phase = page.map_or(Phase::Active, |page| Phase::of(page.items.first()));
            self.namespaces.insert(key, phase);
        } else if let Some(claim) = self.claims.pop() {
            let risk = page.map_or(Risk::ClaimNotChecked, |page| claim.risk(page.items.first()));
            self.risks.add(risk, claim.label);
        } else if let Some(mut page) = page {
            for item in &mut page.items {
                item.value.take_if(|_| self.replaced_services.contains(&item.key));
            }
            let clashes = self.addresses.on_page(&page);
            clashes.into_iter().for_each(|clash| self.add_clash(clash));
        } else if let Some(folder) = self.addresses.skip_folder() {
            self.risks.add(Risk::ServicesNotChecked, escape::label(&folder));
        }
        Ok(())
    }

    /// Puts the warnings and the time before the final check into `header`. Returns all steps in
    /// their new order, or `None` if they stay as they are.
    pub fn finish(mut self, header: &mut Header) -> Option<Vec<Placement>> {
        let skips = self.skip_services(header.includes_taken_addresses);
        self.entries.retain(|entry| !skips.contains_key(&entry.index));
        self.apply_namespaces();
        let mut layers = BTreeMap::new();
        for (entry, layer) in self.entries.iter().zip(order::layers(&self.entries)) {
            if entry.returns && !entry.is_encrypted && layer.races_with_controllers() {
                self.risks.add(Risk::DependentsUnprotected, escape::label(&entry.key));
            }
            layers.insert(entry.index, layer);
        }
        if self.entries.iter().any(|entry| entry.is_encrypted || !entry.needs.is_empty()) {
            header.reread_after_ms = REREAD_DEPENDENTS_AFTER_MS;
        } else if self.deletes_object || !self.entries.is_empty() {
            header.reread_after_ms = REREAD_AFTER_MS;
        }
        header.needs_safe_procedure = self.risks.needs_safe_procedure();
        header.warnings = self.risks.warnings();
        order::place(self.steps, &layers, &skips)
    }

    fn add_object(&mut self, index: usize, item: &Item, object: &Object<'_>, returns: bool) {
        let key = Key::new(&item.key);
        let mut needs = object.owner_uids();
        self.unread_namespaces.extend(namespace_key(key));
        if object.is_encrypted() {
            self.risks.add(Risk::Encrypted, escape::label(&item.key));
        }
        if object.is_terminating() {
            self.risks.add(Risk::MarkedForDeletion, escape::label(&item.key));
        }
        match key.kind() {
            Kind::Claim if returns && object.is_encrypted() => {
                self.risks.add(Risk::ClaimNotChecked, key.label());
            }
            Kind::Claim if returns => self.claims.extend(Claim::new(key, object)),
            Kind::Volume if returns => {
                needs.extend(volumes::claim_uid(object));
                self.risks.add(Risk::VolumeDeleted, key.label());
            }
            Kind::Service => self.add_service(item, object, returns),
            _ => {}
        }
        self.entries.push(Entry {
            index,
            key: Bytes::copy_from_slice(&item.key),
            kind: key.kind(),
            uid: object.uid(),
            needs,
            returns,
            is_encrypted: object.is_encrypted(),
            is_protected: false,
        });
    }

    fn add_service(&mut self, item: &Item, service: &Object<'_>, returns: bool) {
        if let Some(clash) = self.addresses.add(item) {
            self.add_clash(clash);
        }
        if returns && services::has_node_port(service) {
            self.service_risks.push((item.key.clone(), Risk::NodePortUnreserved));
        }
        if returns && services::has_load_balancer(service) {
            self.service_risks.push((item.key.clone(), Risk::LoadBalancer));
        }
    }

    fn add_clash(&mut self, clash: Clash) {
        self.clashes.insert(clash.key, clash.description);
    }

    /// Warns of the Services whose addresses are taken. Unless they are `included`, returns the
    /// skips for them and for what they own, by the index of the step.
    fn skip_services(&mut self, included: bool) -> BTreeMap<usize, Skip> {
        let risk = if included { Risk::ServiceSharesAddress } else { Risk::ServiceSkipped };
        for (key, description) in &self.clashes {
            self.risks.add(risk, format!("{} ({description})", Key::new(key).label()));
        }
        let is_skipped = |key: &Bytes| !included && self.clashes.contains_key(key);
        for (key, risk) in self.service_risks.iter().filter(|(key, _)| !is_skipped(key)) {
            self.risks.add(*risk, Key::new(key).label());
        }
        let mut skips = BTreeMap::new();
        let mut absent_owners = BTreeSet::new();
        for service in self.entries.iter().filter(|entry| is_skipped(&entry.key)) {
            skips.insert(service.index, Skip::AddressTaken);
            absent_owners.extend(service.uid.as_ref().filter(|_| service.returns));
        }
        for entry in self.entries.iter().filter(|entry| !entry.needs.is_empty()) {
            if entry.needs.iter().all(|uid| absent_owners.contains(uid)) {
                skips.entry(entry.index).or_insert(Skip::OwnerSkipped);
            }
        }
        skips
    }

    /// Notes which objects their namespaces protect, and warns of namespaces that are not ready.
    fn apply_namespaces(&mut self) {
        let namespaces = self.entries.iter().filter(|entry| entry.kind == Kind::Namespace);
        let planned: BTreeSet<&Bytes> = namespaces.map(|entry| &entry.key).collect();
        for (key, phase) in &self.namespaces {
            let risk = match phase {
                Phase::Terminating => Risk::NamespaceBeingDeleted,
                Phase::Absent if !planned.contains(key) => Risk::NamespaceMissing,
                _ => continue,
            };
            self.risks.add(risk, Key::new(key).label());
        }
        for entry in &mut self.entries {
            let phase =
                namespace_key(Key::new(&entry.key)).and_then(|key| self.namespaces.get(&key));
            entry.is_protected = phase.is_some_and(|phase| *phase != Phase::Active);
        }
    }
}

impl Phase {
    fn of(namespace: Option<&Item>) -> Self {
        match namespace.map(Object::of) {
            None => Self::Absent,
            Some(Some(object)) if object.is_terminating() => Self::Terminating,
            Some(_) => Self::Active,
        }
    }
}

/// The key of the namespace that contains an object.
fn namespace_key(key: Key<'_>) -> Option<Bytes> {
    let name = key.namespace().filter(|_| key.kind() != Kind::Namespace)?;
    Some(key.sibling(Kind::Namespace, name))
}

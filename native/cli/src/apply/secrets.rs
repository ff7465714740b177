//! Masks what a file marks as a secret.
//!
//! [`raft_kv_admin::value::Value`] judges one key at a time. Once a file is split into keys, a key
//! alone no longer shows that it was a part of a Kubernetes Secret.

use crate::difference::ValueArgs;
use raft_kv_admin::plan::Step;
use raft_kv_client::{Bytes, Item};
use std::collections::{BTreeMap, HashSet};

/// The fields of a Secret that the page shows.
const PUBLIC: [&str; 6] =
    ["apiVersion", "kind", "type", "immutable", "metadata/name", "metadata/namespace"];

pub(super) struct Secrets {
    prefix_bytes: usize,
    /// The folders that have the fields of a Secret, in the file or in the store.
    manifests: HashSet<Vec<u8>>,
}

impl Secrets {
    pub(super) fn new(prefix: &[u8], file: &BTreeMap<Bytes, Bytes>, steps: &[Step]) -> Self {
        let stored =
            steps.iter().filter_map(|it| Some((&it.key, it.new.as_ref()?.value.as_ref()?)));
        let mut manifests = HashSet::new();
        for (key, value) in file.iter().chain(stored) {
            if let Some(folder) = key.strip_suffix(b"kind")
                && matches!(&value[..], b"Secret" | b"SecretList")
            {
                manifests.insert(folder.to_vec());
            }
        }
        Self { prefix_bytes: prefix.len(), manifests }
    }

    /// The lines of [`ValueArgs::diff`] for what `step` writes.
    pub(super) fn diff(&self, step: &Step, values: ValueArgs) -> String {
        let mut sides = [step.new.clone(), step.old.clone()];
        if sides.iter().flatten().any(|item| self.has(item)) {
            // The value is then masked in the same way as all other secrets.
            for item in sides.iter_mut().flatten() {
                item.key = "secrets/".into();
            }
        }
        values.diff(sides[0].as_ref(), sides[1].as_ref())
    }

    fn has(&self, item: &Item) -> bool {
        let key = &item.key[..];
        // A list is one value, so the folder `secrets` is its name, or a name within it.
        let value = str::from_utf8(item.value.as_deref().unwrap_or_default()).unwrap_or_default();
        let has_secrets = ["\"secrets\":", "/secrets\":", "\"secrets/"];
        if value.starts_with('[') && has_secrets.iter().any(|name| value.contains(name)) {
            return true;
        }
        for start in self.prefix_bytes..key.len() {
            let (folder, field) = key.split_at(start);
            if start > self.prefix_bytes && !folder.ends_with(b"/") {
                continue;
            }
            if field == b"secrets" || field.starts_with(b"secrets/") {
                return true;
            }
            if self.manifests.contains(folder) && !PUBLIC.iter().any(|it| it.as_bytes() == field) {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::drift::tests::item;
    use crate::document::Format;
    use raft_kv_admin::apply::{Desired, Plan};
    use raft_kv_client::Revision;
    use raft_kv_protocol::request::TxnLimits;

    fn preview(prefix: &str, yaml: &str, stored: Vec<Item>, reveal: bool) -> String {
        let entries = Format::Yaml.read(yaml, b"").unwrap().entries.into_iter();
        let values = entries.map(|it| ([prefix.as_bytes(), &it.name].concat().into(), it.value));
        let desired = Desired { values: values.collect(), prunes: true, ..Desired::default() };
        let limits = TxnLimits { bytes_max: 1 << 20, operations_max: 128 };
        let plan = Plan::new(&desired, stored, Revision(1), limits).unwrap();
        let secrets = Secrets::new(prefix.as_bytes(), &desired.values, plan.steps());
        let values = ValueArgs { keys_only: false, reveal };
        plan.steps().iter().map(|step| secrets.diff(step, values)).collect()
    }

    #[test]
    fn what_a_file_marks_as_secret_is_masked_until_it_is_revealed() {
        for yaml in [
            "kind: Secret\nmetadata: {name: shown}\nstringData: {password: hidden}",
            "a: shown\n---\nkind: Secret\ndata: {password: hidden}",
            "a: shown\nsecrets: [{value: hidden}]",
            "a: shown\nsecrets: {password: hidden}",
            "a: shown\nusers: [{secrets: {password: hidden}}]",
            "a: shown\nitems: [{kind: Secret, data: {password: hidden}}]",
        ] {
            for prefix in ["app/", "app:", ""] {
                let text = preview(prefix, yaml, Vec::new(), false);
                assert!(text.contains("shown") && !text.contains("hidden"), "{yaml}: {text}");
                assert!(preview(prefix, yaml, Vec::new(), true).contains("hidden"), "{yaml}");
            }
        }
    }

    #[test]
    fn secret_that_the_file_replaces_is_masked() {
        let stored =
            vec![item("data/a", "hidden"), item("data/b", "hidden"), item("kind", "Secret")];
        let text = preview("", "kind: ConfigMap\ndata: {a: 1}", stored, false);
        assert!(text.contains("ConfigMap") && !text.contains("hidden"), "{text}");
    }
}

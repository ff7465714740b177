//! The warnings of a preview. Each names some objects, says what may happen, and what to do.

use std::collections::BTreeMap;

/// How many objects a warning names.
const NAMES_MAX: usize = 10;

/// In the order of the warnings: the loss of data comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Risk {
    ClaimWithoutVolume,
    VolumeDeleted,
    VolumeBeingDeleted,
    VolumeTaken,
    ClaimNotChecked,
    Encrypted,
    MarkedForDeletion,
    NamespaceBeingDeleted,
    NamespaceMissing,
    DependentsUnprotected,
    ServiceSkipped,
    ServiceSharesAddress,
    ServicesNotChecked,
    LoadBalancer,
    NodePortUnreserved,
    ClaimReturns,
}

/// For each risk, the number of objects and the names of the first.
#[derive(Default)]
pub(super) struct Risks(BTreeMap<Risk, (usize, Vec<String>)>);

impl Risks {
    /// Notes that `risk` applies to the object with this `name`, which must be escaped.
    pub(super) fn add(&mut self, risk: Risk, name: String) {
        let (count, names) = self.0.entry(risk).or_default();
        *count += 1;
        if names.len() < NAMES_MAX {
            names.push(name);
        }
    }

    /// Whether any warning advises to stop the controllers.
    pub(super) fn needs_safe_procedure(&self) -> bool {
        [Risk::Encrypted, Risk::NamespaceBeingDeleted, Risk::DependentsUnprotected]
            .iter()
            .any(|risk| self.0.contains_key(risk))
    }

    pub(super) fn warnings(self) -> Vec<String> {
        let warning = |(risk, (count, names)): (Risk, (usize, Vec<String>))| {
            let (subject, advice) = risk.texts();
            let rest = match count - names.len() {
                0 => String::new(),
                rest => format!(", and {rest} more"),
            };
            format!("{subject}: {}{rest}. {advice}", names.join(", "))
        };
        self.0.into_iter().map(warning).collect()
    }
}

impl Risk {
    /// What stands before the names, and what after them.
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::ClaimWithoutVolume => (
                "the volumes of these claims were deleted",
                "Undo cannot bring back a deleted volume's data; unless the storage was kept, \
                 restore it from a backup",
            ),
            Self::VolumeDeleted => (
                "these volumes return only as objects",
                "Undo cannot bring back a deleted volume's data; check that the storage exists",
            ),
            Self::VolumeBeingDeleted => (
                "Kubernetes may be deleting the volumes of these claims",
                "Undo cannot bring back their data; set their reclaim policy to Retain at once",
            ),
            Self::VolumeTaken => (
                "the volumes of these claims now belong to other claims",
                "These claims will be Lost, and undo cannot bring back data that was overwritten",
            ),
            Self::ClaimNotChecked => (
                "the volumes of these claims cannot be read",
                "Undo cannot bring back a deleted volume's data; check with kubectl get pv",
            ),
            Self::Encrypted => (
                "these objects are encrypted, so their owners, volumes and addresses cannot be \
                 read",
                "Kubernetes may delete them again; to be safe, stop kube-controller-manager, make \
                 the undo, and then start it again",
            ),
            Self::MarkedForDeletion => (
                "these objects were already marked for deletion",
                "Kubernetes will delete them again; also take back the earlier change that set \
                 their deletionTimestamp",
            ),
            Self::NamespaceBeingDeleted => (
                "Kubernetes is still deleting these namespaces",
                "It will delete their objects again, unless you stop kube-controller-manager \
                 during the undo, or wait until it has finished",
            ),
            Self::NamespaceMissing => (
                "these namespaces do not exist, and do not return",
                "Their objects cannot be used until you bring them back too",
            ),
            Self::DependentsUnprotected => (
                "controllers may replace these objects as soon as their owners are back",
                "To keep every object, stop kube-controller-manager during the undo",
            ),
            Self::ServiceSkipped => (
                "these Services are skipped, because others have their addresses",
                "Create them anew, or delete the others and repeat the undo",
            ),
            Self::ServiceSharesAddress => (
                "these Services will share their addresses with others",
                "Requests may reach the wrong one until you delete one of each pair",
            ),
            Self::ServicesNotChecked => (
                "you may not read all Services in",
                "Another may have the cluster IP or the node port of one that returns; check with \
                 kubectl get services -A",
            ),
            Self::LoadBalancer => (
                "these Services had load balancers",
                "Undo cannot bring those back, so they may get new external addresses",
            ),
            Self::NodePortUnreserved => (
                "the node ports of these Services are not reserved at first",
                "The API server repairs that within 3 minutes; create no Service with a node port \
                 until then",
            ),
            Self::ClaimReturns => (
                "these claims return to volumes that still exist",
                "Before you use them, check with kubectl get pv that they are Bound again",
            ),
        }
    }
}

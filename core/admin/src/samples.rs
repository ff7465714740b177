//! Values that kube-apiserver 1.34 has written.

/// A Deployment with 3 replicas, and after it was scaled to 5.
pub const DEPLOYMENTS: [&[u8]; 2] =
    [include_bytes!("samples/deployment-3.bin"), include_bytes!("samples/deployment-5.bin")];

/// A Secret from `kubectl apply`, with the password `hunter2` and then `swordfish`.
pub const SECRETS: [&[u8]; 2] =
    [include_bytes!("samples/secret-hunter2.bin"), include_bytes!("samples/secret-swordfish.bin")];

/// The second version of that Secret, as the server encodes it in JSON.
#[cfg(test)]
pub(crate) const SECRET_JSON: &[u8] = include_bytes!("samples/secret.json");

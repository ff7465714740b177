//! Generates the Rust code and the descriptors from the files in `proto`.

use prost::Message;
use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    let files = ["etcd.proto", "lock.proto", "election.proto", "health.proto"];
    let mut descriptors = protox::compile(files, ["proto"])?;
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::codec::SmallBufferCodec")
        .compile_fds(descriptors.clone())?;

    // The comments are of no use at run time.
    for file in &mut descriptors.file {
        file.source_code_info = None;
    }
    let out = PathBuf::from(env::var("OUT_DIR")?);
    Ok(fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?)
}

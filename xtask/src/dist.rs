//! `cargo xtask dist`: builds the release's artifacts for this machine's platform.

use crate::project::Project;
use crate::run::{self, Result, cargo, file_error};
use crate::{tools, web};
use std::collections::BTreeSet;
use std::env::consts::{ARCH, OS};
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask dist [--tools]

Builds these files in target/archive, fully optimized:

  raft-kv-VERSION-OS-ARCH.tar.gz   raft-kv and raft-cli, with the page inside;
                                   manual pages, completions, deploy/, docs/
                                   and examples/
  raft-kv-VERSION-page.tar.gz      the page, for any web server
  raft-kv-VERSION.html             the page as one file, which needs no server
  raft-check-VERSION-OS-ARCH.tar.gz
                                   the checker of traces, its guide and tracers
  raft-kv_VERSION-1_ARCH.deb       a Debian package with the systemd units
  raft-kv-VERSION-image-ARCH.tar   a container image, for `docker load`
  SHA256SUMS                       their checksums

The package and the image are built only on Linux, where the binaries are
static. That needs glibc 2.34 or later with its static libraries. The image needs
buildah; without it, run `docker build target/image`. Also needs git, tar, strip,
and sha256sum or shasum. `cargo xtask compat deploy` installs and runs each file.

With --tools, it builds only the archive of raft-check and one of raft-cli,
raft-cli-VERSION-OS-ARCH.tar.gz, for a workstation that runs no node.
";

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(crate) const BINARIES: [&str; 2] = ["raft-kv", CLIENT];

const CLIENT: &str = "raft-cli";

/// The checker of traces. Its users need no node, so it has an archive of its own.
const CHECKER: &str = "raft-check";

/// Copied as they are.
const CONTENTS: [&str; 12] = [
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "LICENSE",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "README.md",
    "SECURITY.md",
    "deploy",
    "docs/*.md",
    "docs/images",
    "examples",
];

/// The contents of the main archive. `native/Cargo.toml` names this directory too.
const STAGE: &str = "target/stage";

/// The part of it that the Debian package has in /usr/share/doc, in the same layout, so that the
/// links between the files work. `native/Cargo.toml` names this directory too.
const DOCUMENTS: &str = "target/stage-doc";

/// The CAs for the image. Debian's directory comes first, because it has no private ones.
const PUBLIC_CAS: [&str; 2] =
    ["/usr/share/ca-certificates/mozilla", "/etc/pki/tls/certs/ca-bundle.crt"];

/// What the static binaries contain besides their crates.
const GLIBC_NOTICE: &str = "\
The Linux binaries are statically linked with the GNU C Library, under the GNU Lesser General Public
License 2.1 or later. Its source is at https://www.gnu.org/software/libc/. To use another version of
it, build raft-kv from its source with `cargo xtask dist`.
";

pub(crate) const CHECKSUMS: &str = "SHA256SUMS";

pub(crate) fn run(arguments: &[&str]) -> Result {
    let (stage, out) = (Path::new(STAGE), output_dir()?);
    match arguments {
        [] => {}
        ["--tools"] => {
            recreate(&out)?;
            pack_client(&out)?;
            pack_checker(&out)?;
            return write_checksums(&out);
        }
        _ => return Err(run::bad_arguments(arguments)),
    }
    web::build(web::Profile::Dist)?;
    stage_files(stage)?;
    recreate(&out)?;
    let (binaries, page) =
        (format!("raft-kv-{VERSION}-{OS}-{ARCH}"), format!("raft-kv-{VERSION}-page"));
    copy_all(stage, &out.join(&binaries))?;
    pack(&binaries, &out)?;
    pack_checker(&out)?;
    copy_all(Path::new(web::DIST), &out.join(&page))?;
    let single_file = out.join(&page).join(web::SINGLE_FILE);
    let released = out.join(format!("raft-kv-{VERSION}.html"));
    fs::rename(&single_file, released).map_err(file_error(&single_file))?;
    pack(&page, &out)?;
    if OS == "linux" {
        tools::cargo_deb()?;
        let options = ["deb", "--package=raft-kv", "--no-build", "--no-strip", "--quiet"];
        let maintainer = Project::read()?.maintainer.map(|name| format!("--maintainer={name}"));
        run::run(tools::tool("cargo", options)?.args(maintainer).arg("--output").arg(&out))?;
        build_image(stage, &out.join(format!("raft-kv-{VERSION}-image-{ARCH}.tar")))?;
    }
    write_checksums(&out)?;
    files(&out)?.iter().for_each(|file| println!("Wrote {}", file.display()));
    Ok(())
}

/// The directory of the finished artifacts.
pub(crate) fn output_dir() -> Result<PathBuf> {
    Ok(run::target_dir()?.join("archive"))
}

/// Builds one binary as it is released, and returns its path.
///
/// On Linux it is linked statically with glibc. The alternative, musl, compares memory byte by
/// byte, and the store does little else than compare keys.
fn build_binary(name: &str) -> Result<PathBuf> {
    run::run(release_build(name).env_remove(run::WITHOUT_PAGE))?;
    Ok(run::target_dir()?.join("release").join(name))
}

/// The same without the page, which no measurement needs.
pub(crate) fn build_for_measuring(name: &str) -> Result<PathBuf> {
    run::run(&mut release_build(name))?;
    Ok(run::target_dir()?.join("release").join(name))
}

fn release_build(name: &str) -> Command {
    let package = if name == CHECKER { "raft-kv-check" } else { "raft-kv" };
    let mut command = cargo(["rustc", "--release", "--locked"]);
    command.args(["--package", package, "--bin", name]);
    if OS == "linux" {
        command.args(["--", "-C", "target-feature=+crt-static"]);
    }
    command
}

fn stage_files(stage: &Path) -> Result {
    recreate(stage)?;
    recreate(&stage.join("man"))?;
    for binary in BINARIES {
        let path = stage.join("bin").join(binary);
        copy(&build_binary(binary)?, &path)?;
        run::run(Command::new(&path).arg("man").arg(stage.join("man")).env_clear())?;
        write_completions(&path, binary, &stage.join("completions"))?;
    }
    let documents = Path::new(DOCUMENTS);
    recreate(documents)?;
    copy_tracked(&CONTENTS, documents)?;
    copy_licences(&["raft-kv", "raft-kv-web"], &documents.join("licenses"))?;
    copy_all(documents, stage)
}

fn pack_client(out: &Path) -> Result {
    let name = format!("{CLIENT}-{VERSION}-{OS}-{ARCH}");
    let root = out.join(&name);
    copy(&build_binary(CLIENT)?, &root.join(CLIENT))?;
    write_completions(&root.join(CLIENT), CLIENT, &root.join("completions"))?;
    copy_tracked(&["LICENSE-*"], &root)?;
    copy_licences(&["raft-kv", "raft-kv-web"], &root.join("licenses"))?;
    pack(&name, out)
}

/// Copies the files that match `patterns` into `dir`, at their own paths. Only tracked files are
/// copied, because an operator may have created keys in deploy/.
fn copy_tracked(patterns: &[&str], dir: &Path) -> Result {
    let files = stdout(Command::new("git").args(["ls-files", "--"]).args(patterns))?;
    files.lines().try_for_each(|file| copy(Path::new(file), &dir.join(file)))
}

fn pack_checker(out: &Path) -> Result {
    let name = format!("{CHECKER}-{VERSION}-{OS}-{ARCH}");
    let root = out.join(&name);
    copy(&build_binary(CHECKER)?, &root.join(CHECKER))?;
    copy_tracked(&["docs/learn", "examples/traces", "LICENSE-*"], &root)?;
    copy_licences(&["raft-kv-check"], &root.join("licenses"))?;
    pack(&name, out)
}

/// Replaces the directory `name` in `out` with `NAME.tar.gz`.
fn pack(name: &str, out: &Path) -> Result {
    let root = out.join(name);
    let mut tar = Command::new("tar");
    tar.args([
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "-czf",
        &format!("{name}.tar.gz"),
        name,
    ]);
    run::run(tar.current_dir(out))?;
    fs::remove_dir_all(&root).map_err(file_error(&root))
}

/// Writes the build context of deploy/docker/Dockerfile, and builds it into `archive`.
fn build_image(stage: &Path, archive: &Path) -> Result {
    let target = run::target_dir()?;
    let (context, storage) = (target.join("image"), target.join("image-storage"));
    let (root, tag) = (context.join("root"), format!("raft-kv:{VERSION}"));
    for dir in [&context, &storage, &context.join("empty"), &root.join("tmp")] {
        recreate(dir)?;
    }
    let sticky = fs::set_permissions(root.join("tmp"), Permissions::from_mode(0o1777));
    sticky.map_err(file_error(&root))?;
    copy(Path::new("deploy/docker/Dockerfile"), &context.join("Dockerfile"))?;
    copy_all(&stage.join("bin"), &root.join("usr/local/bin"))?;
    symlink("raft-kv", root.join("usr/local/bin/etcd")).map_err(file_error(&root))?;
    copy_all(&stage.join("licenses"), &root.join("usr/share/doc/raft-kv/licenses"))?;
    copy(Path::new("LICENSE-MIT"), &root.join("usr/share/doc/raft-kv/LICENSE-MIT"))?;
    let cas = PUBLIC_CAS.map(Path::new).into_iter().find(|path| path.exists());
    let cas = files(cas.ok_or("the image needs the public CAs; install ca-certificates")?)?;
    let cas = cas.iter().map(|file| read(file));
    write(&root.join("etc/ssl/certs/ca-certificates.crt"), &cas.collect::<Result<String>>()?)?;

    if !tools::has_buildah()? {
        let context = context.display();
        let advice = format!("the image needs buildah; or run `docker build -t {tag} {context}`");
        return run::skipped(&advice);
    }
    // Private storage needs no daemon and no overlay file system.
    let buildah = || {
        let mut command = Command::new("buildah");
        command.arg("--root").arg(storage.join("root")).arg("--runroot").arg(storage.join("run"));
        command.arg("--storage-driver=vfs");
        command
    };
    let build = ["build", "--quiet", "--isolation=chroot", "--format=docker", "--tag", &tag];
    run::run(buildah().args(build).arg(&context))?;
    let destination = format!("docker-archive:{}:{tag}", archive.display());
    run::run(buildah().args(["push", "--quiet", &tag, &destination]))?;
    run::run(buildah().args(["rmi", "--all"]).stdout(std::process::Stdio::null()))
}

/// Writes each completion script under the file name that its shell looks for.
fn write_completions(program: &Path, name: &str, dir: &Path) -> Result {
    let shells =
        [("bash", name.to_owned()), ("zsh", format!("_{name}")), ("fish", format!("{name}.fish"))];
    for (shell, file) in shells {
        let script = stdout(Command::new(program).args(["completions", shell]).env_clear())?;
        write(&dir.join(shell).join(file), &script)?;
    }
    Ok(())
}

/// Copies the licence files of the libraries in some packages, and lists the libraries.
fn copy_licences(packages: &[&str], dir: &Path) -> Result {
    let host = stdout(Command::new("rustc").args(["--print", "host-tuple"]))?;
    if OS == "linux" {
        write(&dir.join("glibc/NOTICE"), GLIBC_NOTICE)?;
    }
    let mut index = BTreeSet::new();
    for &package in packages {
        let platform = if package == "raft-kv-web" { tools::WASM } else { host.trim() };
        let mut tree = cargo(["tree", "--locked", "--package", package, "--target", platform]);
        tree.args(["--edges", "normal,no-proc-macro", "--prefix", "none", "--format", "{p} {l}"]);
        let tree = stdout(&mut tree)?;
        let mut metadata = cargo(["metadata", "--locked", "--format-version", "1"]);
        let sources = source_directories(&stdout(metadata.args(["--filter-platform", platform]))?);
        // A line is `NAME vVERSION LICENCE`. The workspace's own packages also have a path.
        for line in tree.lines().filter(|line| !line.is_empty() && !line.contains(" (/")) {
            let line = line.trim_end_matches(" (*)");
            let library = line.split(' ').take(2).collect::<Vec<_>>().join(" ").replace(" v", "-");
            let source = sources.iter().find(|source| source.ends_with(&library));
            let source = source.ok_or_else(|| format!("cannot find the source of {library}"))?;
            for file in files(source)?.iter().filter(|file| is_licence(file)) {
                copy(file, &dir.join(&library).join(file.strip_prefix(source).unwrap_or(file)))?;
            }
            index.insert(format!("{line}\n"));
        }
    }
    write(&dir.join("INDEX"), &index.into_iter().collect::<String>())
}

/// The directories of the packages in the output of `cargo metadata`.
fn source_directories(metadata: &str) -> Vec<PathBuf> {
    let manifests = metadata.split(r#""manifest_path":""#).skip(1);
    manifests.filter_map(|rest| Some(Path::new(rest.split('"').next()?).parent()?.into())).collect()
}

fn is_licence(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy().to_ascii_uppercase();
    ["LICENSE", "LICENCE", "COPYING", "NOTICE"].iter().any(|prefix| name.starts_with(prefix))
}

/// Writes the checksums of all files below `dir`, in the format of `sha256sum --check`.
pub(crate) fn write_checksums(dir: &Path) -> Result {
    let has_sha256sum = run::output(Command::new("sha256sum").arg("--version")).is_some();
    let mut command = Command::new(if has_sha256sum { "sha256sum" } else { "shasum" });
    if !has_sha256sum {
        command.args(["--algorithm", "256"]);
    }
    command.args(files(dir)?.iter().filter_map(|file| file.strip_prefix(dir).ok()));
    write(&dir.join(CHECKSUMS), &stdout(command.current_dir(dir))?)
}

/// The file at `path`, or all files below it in sorted order.
pub(crate) fn files(path: &Path) -> Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(path).map_err(file_error(path))? {
        found.extend(files(&entry.map_err(file_error(path))?.path())?);
    }
    found.sort();
    Ok(found)
}

pub(crate) fn stdout(command: &mut Command) -> Result<String> {
    let line = run::command_line(command);
    run::output(command).ok_or_else(|| format!("`{line}` failed; run it to see why"))
}

pub(crate) fn copy(from: &Path, to: &Path) -> Result {
    create_parent(to)?;
    fs::copy(from, to).map(drop).map_err(file_error(from))
}

pub(crate) fn copy_all(from: &Path, to: &Path) -> Result {
    let target = |file: &Path| to.join(file.strip_prefix(from).unwrap_or(file));
    files(from)?.iter().try_for_each(|file| copy(file, &target(file)))
}

/// Makes `dir` an empty directory.
pub(crate) fn recreate(dir: &Path) -> Result {
    if dir.exists() {
        fs::remove_dir_all(dir).map_err(file_error(dir))?;
    }
    fs::create_dir_all(dir).map_err(file_error(dir))
}

pub(crate) fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).map_err(file_error(path))
}

pub(crate) fn write(path: &Path, text: &str) -> Result {
    create_parent(path)?;
    fs::write(path, text).map_err(file_error(path))
}

pub(crate) fn create_parent(path: &Path) -> Result {
    path.parent().map_or(Ok(()), |dir| fs::create_dir_all(dir).map_err(file_error(dir)))
}

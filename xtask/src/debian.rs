//! Unpacks Debian packages into target/tools. Nothing is installed, so no service starts, and the
//! system's package lists stay as they are.

use crate::run::{self, Result, file_error, output};
use std::path::{self, Path, PathBuf};
use std::process::Command;
use std::{env, fs};

const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// A release from which packages are taken. apt verifies its signature and the packages' checksums.
pub(crate) struct Release {
    /// A configuration file that replaces the system's sources and state.
    config: Option<PathBuf>,
}

impl Release {
    /// The release that this system runs.
    pub(crate) const SYSTEM: Self = Self { config: None };

    /// Fetches the package list of Debian unstable, from `DEBIAN_MIRROR` or the system's mirror.
    pub(crate) fn unstable() -> Result<Self> {
        let mirror = env::var("DEBIAN_MIRROR").ok().or_else(system_mirror);
        let mirror = mirror.ok_or("apt knows no mirror of Debian; name one in DEBIAN_MIRROR")?;
        let keyring = env::var("DEBIAN_KEYRING").unwrap_or_else(|_| KEYRING.to_owned());
        let dir = run::target_dir()?.join("tools/apt");
        let dir = path::absolute(&dir).map_err(file_error(&dir))?;
        fs::create_dir_all(dir.join("lists/partial")).map_err(file_error(&dir))?;
        let source = format!("deb [signed-by={keyring} target=Packages] {mirror} sid main\n");
        let config = format!(
            r#"Dir::State "{0}"; Dir::State::status "{0}/status"; Dir::Cache "{0}";
               Dir::Etc {{ sourcelist "{0}/sources.list"; sourceparts "/dev/null"; }};
               Dir::Etc {{ preferences "/dev/null"; preferencesparts "/dev/null"; }};
               APT::Default-Release "sid";
               Acquire::Retries "5";
               // A snapshot of the archive has an expired index.
               Acquire::Check-Valid-Until "{1}";
               #clear APT::Update;
            "#,
            dir.display(),
            env::var_os("DEBIAN_MIRROR").is_none()
        );
        for (name, text) in [("sources.list", &*source), ("apt.conf", &config), ("status", "")] {
            fs::write(dir.join(name), text).map_err(file_error(&dir))?;
        }
        let release = Self { config: Some(dir.join("apt.conf")) };
        run::run(release.apt_get().args(["update", "--error-on=any"])).map_err(|error| {
            format!("{error}; if a key is missing, name Debian's current keys in DEBIAN_KEYRING")
        })?;
        Ok(release)
    }

    /// Returns `packages` and those that they need, except any that are installed.
    pub(crate) fn with_dependencies(&self, packages: &[&str]) -> Result<Vec<String>> {
        let mut command = self.apt_get();
        command.args(["install", "--simulate", "--no-install-recommends"]).args(packages);
        let plan = output(&mut command).ok_or_else(|| {
            format!("`{}` failed; run it to see why", run::command_line(&command))
        })?;
        let names = plan.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next());
        Ok(names.map(str::to_owned).collect())
    }

    /// Replaces `dir` with the contents of `packages`. It exists only once it is complete.
    pub(crate) fn unpack(&self, packages: &[impl AsRef<str>], dir: &Path) -> Result {
        println!("Unpacking {} Debian package(s) into {}", packages.len(), dir.display());
        let partial = dir.with_extension("partial");
        let _ = (fs::remove_dir_all(dir), fs::remove_dir_all(&partial));
        fs::create_dir_all(&partial).map_err(file_error(&partial))?;
        let names = packages.iter().map(AsRef::as_ref);
        run::run(self.apt_get().arg("download").args(names).current_dir(&partial))?;
        let files = fs::read_dir(&partial).map_err(file_error(&partial))?.flatten();
        for file in files.map(|file| file.path()).collect::<Vec<_>>() {
            run::run(Command::new("dpkg-deb").arg("--extract").args([&file, &partial]))?;
            fs::remove_file(&file).map_err(file_error(&file))?;
        }
        fs::rename(&partial, dir).map_err(file_error(dir))
    }

    fn apt_get(&self) -> Command {
        let mut command = Command::new("apt-get");
        command.arg("-qq");
        if let Some(config) = &self.config {
            command.arg("--config-file").arg(config);
        }
        command
    }
}

/// The first source of the system that has the conventional path of Debian's main archive.
fn system_mirror() -> Option<String> {
    let query = ["indextargets", "--no-release-info", "--format", "$(REPO_URI)", "Component: main"];
    let sources = output(Command::new("apt-get").args(query))?;
    sources.lines().find(|url| url.ends_with("/debian/")).map(str::to_owned)
}

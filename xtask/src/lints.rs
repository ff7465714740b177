//! Runs the linters and type checkers of every language but Rust.

use crate::run::{self, Result, file_error, output};
use crate::tools;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::{self, Path, PathBuf};
use std::process::{Command, Stdio};

const EXCEPTIONS: &str = "tests/lint-exceptions.txt";
const RUFF_REQUIREMENTS: &str = "tests/requirements-lint.txt";
const MYPY_REQUIREMENTS: &str = "tests/requirements-types.txt";
const ESLINT_CONFIG: &str = "xtask/eslint.config.mjs";

/// Go files that are made to be copied into another package, and the directory of such a package.
const GO_KITS: [(&str, &str); 2] = [
    ("examples/traces/labkit.go", "check/tests/traces/lab"),
    ("examples/traces/tracer.go", "check/tests/traces/loggers"),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Language {
    Python,
    Go,
    JavaScript,
    Shell,
}

struct Check {
    /// The name in the list of exceptions.
    name: &'static str,
    language: Language,
    skips_tests: bool,
    /// Installs the tool and checks the files, of which there is at least one.
    run: fn(&[&str]) -> Result,
}

const CHECKS: [Check; 7] = [
    Check { name: "ruff", language: Language::Python, skips_tests: false, run: ruff },
    Check { name: "mypy", language: Language::Python, skips_tests: true, run: mypy },
    Check { name: "gofmt", language: Language::Go, skips_tests: false, run: gofmt },
    Check { name: "go-vet", language: Language::Go, skips_tests: false, run: go_vet },
    Check { name: "eslint", language: Language::JavaScript, skips_tests: false, run: eslint },
    Check { name: "tsc", language: Language::JavaScript, skips_tests: true, run: tsc },
    Check { name: "shellcheck", language: Language::Shell, skips_tests: false, run: shellcheck },
];

struct Source {
    path: String,
    language: Language,
}

impl Check {
    fn applies_to(&self, source: &Source) -> bool {
        source.language == self.language && !(self.skips_tests && is_test(&source.path))
    }

    fn select<'a>(&self, sources: &'a [Source], exceptions: &[(&str, &str)]) -> Vec<&'a str> {
        let paths = sources.iter().filter(|it| self.applies_to(it)).map(|it| it.path.as_str());
        paths.filter(|path| !exceptions.contains(&(path, self.name))).collect()
    }
}

/// Runs every check that has a file, even after one has failed.
pub(crate) fn run() -> Result {
    let sources = sources()?;
    let list = fs::read_to_string(EXCEPTIONS).map_err(file_error(Path::new(EXCEPTIONS)))?;
    let exceptions = parse_exceptions(&list, &sources)?;
    let mut failed = Vec::new();
    for check in &CHECKS {
        let files = check.select(&sources, &exceptions);
        println!("{}: {} file(s)", check.name, files.len());
        if !files.is_empty()
            && let Err(error) = (check.run)(&files)
        {
            eprintln!("error: {}: {error}", check.name);
            failed.push(check.name);
        }
    }
    if failed.is_empty() {
        return Ok(());
    }
    Err(format!("{} failed; correct the errors above", failed.join(", ")))
}

/// The files in these languages that Git tracks or would add.
fn sources() -> Result<Vec<Source>> {
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard", "--deduplicate"]);
    let listed = output(git.stderr(Stdio::inherit()))
        .ok_or("`git ls-files` failed; install Git, and run this in a clone of the repository")?;
    let mut sources = Vec::new();
    // Git still lists a file whose deletion is not staged.
    for path in listed.split('\0').filter(|path| Path::new(path).is_file()) {
        let mut start = Vec::new();
        let read = File::open(path).and_then(|file| file.take(256).read_to_end(&mut start));
        read.map_err(file_error(Path::new(path)))?;
        if let Some(language) = language(path, &String::from_utf8_lossy(&start)) {
            sources.push(Source { path: path.to_owned(), language });
        }
    }
    Ok(sources)
}

/// Tells a file's language by its extension, or else by the shebang at the `start` of its text.
fn language(path: &str, start: &str) -> Option<Language> {
    match Path::new(path).extension().and_then(|it| it.to_str()) {
        Some("py") => return Some(Language::Python),
        Some("go") => return Some(Language::Go),
        Some("js" | "mjs" | "cjs") => return Some(Language::JavaScript),
        Some("sh" | "bash") => return Some(Language::Shell),
        _ => {}
    }
    let words = start.strip_prefix("#!")?.lines().next()?.split_whitespace();
    words.filter_map(|word| word.rsplit('/').next()).find_map(|program| {
        match program.trim_end_matches(|it: char| it.is_ascii_digit() || it == '.') {
            "python" => Some(Language::Python),
            "node" => Some(Language::JavaScript),
            "sh" | "bash" | "dash" | "ksh" => Some(Language::Shell),
            _ => None,
        }
    })
}

/// Whether a file is in a directory `tests`. The scripts that make fixtures are tools, not tests.
fn is_test(path: &str) -> bool {
    let is_in = |name| directory(path).split('/').any(|it| it == name);
    is_in("tests") && !is_in("fixtures")
}

fn directory(path: &str) -> &str {
    path.rsplit_once('/').map_or(".", |(dir, _)| dir)
}

/// Returns pairs of a path and the name of a check. Refuses an exception that has no effect.
fn parse_exceptions<'a>(list: &'a str, sources: &[Source]) -> Result<Vec<(&'a str, &'a str)>> {
    let mut exceptions = Vec::new();
    for (number, line) in (1..).zip(list.lines()) {
        let place = format!("{EXCEPTIONS}:{number}");
        let mut words = line.split_whitespace().peekable();
        let Some(path) = words.next().filter(|it| !it.starts_with('#')) else { continue };
        let source = sources.iter().find(|it| it.path == path).ok_or_else(|| {
            format!("{place}: {path} does not exist, or no linter reads it; remove the line")
        })?;
        let checks = CHECKS.iter().filter(|check| check.applies_to(source));
        let names = Vec::from_iter(checks.map(|check| check.name));
        if words.peek().is_none() || words.clone().any(|name| !names.contains(&name)) {
            let names = names.join(", ");
            return Err(format!("{place}: after {path}, name only checks that read it: {names}"));
        }
        exceptions.extend(words.map(|name| (path, name)));
    }
    Ok(exceptions)
}

/// Runs a tool that prints its findings. The error has `advice` in place of the long command line.
fn report(command: &mut Command, advice: &str) -> Result {
    let status = command.status();
    let status = status.map_err(|error| run::spawn_error(&run::command_line(command), &error))?;
    if status.success() { Ok(()) } else { Err(advice.to_owned()) }
}

/// Checks each group of files, even after one has failed.
fn in_groups<'a, K: Ord>(
    files: impl IntoIterator<Item = (K, &'a str)>,
    check: impl Fn(&K, &[&str]) -> Result,
) -> Result {
    let mut groups = BTreeMap::<K, Vec<&str>>::new();
    for (key, file) in files {
        groups.entry(key).or_default().push(file);
    }
    let errors = Vec::from_iter(groups.iter().filter_map(|(key, files)| check(key, files).err()));
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
}

fn absolute(path: impl AsRef<Path>) -> Result<PathBuf> {
    path::absolute(&path).map_err(file_error(path.as_ref()))
}

/// Writes a file for a tool to read, and returns its absolute path.
fn write(path: &Path, text: &str) -> Result<PathBuf> {
    let dir = path.parent().unwrap_or(path);
    fs::create_dir_all(dir).and_then(|()| fs::write(path, text)).map_err(file_error(path))?;
    absolute(path)
}

fn ruff(files: &[&str]) -> Result {
    let mut command = Command::new(tools::python_with(RUFF_REQUIREMENTS)?);
    command.args(["-m", "ruff", "check", "--quiet", "--no-cache", "--config=tests/ruff.toml"]);
    report(command.args(files), "correct the findings above")
}

/// Scripts import their neighbours, and their names repeat, so each directory gets its own run.
fn mypy(files: &[&str]) -> Result {
    let python = tools::python_with(MYPY_REQUIREMENTS)?;
    let cache = run::target_dir()?.join("tools/mypy-cache");
    in_groups(files.iter().map(|file| (directory(file), *file)), |dir, files| {
        let mut command = Command::new(&python);
        command.args(["-m", "mypy", "--strict", "--python-version=3.11", "--no-error-summary"]);
        // An imported file may be an exception, so only the named ones are reported.
        command.args(["--follow-imports=silent", "--scripts-are-modules", "--cache-dir"]);
        let advice = format!(
            "annotate or correct the code in {dir}; a library that it imports belongs in \
             {MYPY_REQUIREMENTS}"
        );
        report(command.arg(&cache).args(files), &advice)
    })
}

fn gofmt(files: &[&str]) -> Result {
    let gofmt = tools::go_root()?.join("bin/gofmt");
    let listed = output(Command::new(&gofmt).arg("-l").args(files).stderr(Stdio::inherit()))
        .ok_or("correct the syntax errors above")?;
    if listed.is_empty() {
        return Ok(());
    }
    let files = Vec::from_iter(listed.lines()).join(" ");
    Err(format!("files are not formatted; run `{} -w {files}`", gofmt.display()))
}

/// Vets the files of each package by name. That leaves out the exceptions in the same directory,
/// which need modules, and works without a go.mod.
fn go_vet(files: &[&str]) -> Result {
    let go = tools::go_root()?.join("bin/go");
    let mut packages = Vec::new();
    for &file in files {
        let text = fs::read_to_string(file).map_err(file_error(Path::new(file)))?;
        let kit = GO_KITS.iter().find(|(kit, _)| *kit == file);
        let dir = kit.map_or(directory(file), |(_, dir)| dir);
        packages.push(((dir, go_package(&text).to_owned()), file));
    }
    in_groups(packages, |(dir, package), files| {
        let names = files.iter().filter_map(|file| file.rsplit('/').next());
        // The overlay shows a kit in the directory of the package that uses it.
        let mut kits = BTreeMap::new();
        for (name, file) in names.clone().zip(files).filter(|(_, file)| directory(file) != *dir) {
            kits.insert(name, absolute(file)?.display().to_string());
        }
        let overlay = run::target_dir()?.join("tools/go-vet-overlay.json");
        let overlay = write(&overlay, &json!({ "Replace": kits }).to_string())?;
        let mut command = Command::new(&go);
        command.args(["vet", "-overlay"]).arg(overlay).args(names).current_dir(dir);
        command.envs([("GOPROXY", "off"), ("GOTOOLCHAIN", "local"), ("CGO_ENABLED", "0")]);
        let advice = format!(
            "correct the package {package} in {dir}. It is vetted without modules and without the \
             files in {EXCEPTIONS}; only a file that needs those may be listed there for go-vet"
        );
        report(&mut command, &advice)
    })
}

/// The name of a file's package. External tests count as part of the package that they test.
fn go_package(text: &str) -> &str {
    let name = text.lines().find_map(|it| it.strip_prefix("package ")?.split_whitespace().next());
    name.unwrap_or_default().trim_end_matches("_test")
}

fn eslint(files: &[&str]) -> Result {
    let dir = tools::javascript_linters()?;
    // Node looks for the packages that the configuration imports beside it.
    let config = dir.join("eslint.config.mjs");
    fs::copy(ESLINT_CONFIG, &config).map_err(file_error(Path::new(ESLINT_CONFIG)))?;
    let mut command = Command::new(dir.join("node_modules/.bin/eslint"));
    command.args(["--max-warnings=0", "--config"]).arg(config).args(files);
    report(&mut command, &format!("correct the findings above; the rules are in {ESLINT_CONFIG}"))
}

fn tsc(files: &[&str]) -> Result {
    if let Some(file) = files.iter().find(|it| Path::new(it).extension().is_none()) {
        return Err(format!("it reads only files with an extension; rename {file} to {file}.mjs"));
    }
    let dir = tools::javascript_linters()?;
    let files = files.iter().map(|file| Ok(absolute(file)?.display().to_string()));
    // ESLint knows which files have the globals of a browser, and which those of Node.
    let project = json!({
        "files": files.collect::<Result<Vec<_>>>()?,
        "compilerOptions": {
            "allowJs": true, "checkJs": true, "strict": true, "noEmit": true, "skipLibCheck": true,
            "target": "esnext", "module": "preserve", "moduleDetection": "force",
            "lib": ["esnext", "dom"], "types": ["node"], "paths": { "*": ["./node_modules/*"] },
        },
    });
    let project = write(&dir.join("tsconfig.json"), &project.to_string())?;
    let mut command = Command::new(dir.join("node_modules/.bin/tsc"));
    report(
        command.arg("--project").arg(project),
        "add types in JSDoc comments, or correct the code",
    )
}

fn shellcheck(files: &[&str]) -> Result {
    let mut command = Command::new(tools::shellcheck()?);
    command.args(["--external-sources", "--source-path=SCRIPTDIR"]).args(files);
    report(&mut command, "correct the findings above")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Vec<Source> {
        let files = [
            (".ci/run", "#!/usr/bin/env bash\n"),
            ("LICENSE", "Run it with sh.\n"),
            ("bin/tool", "#!/usr/bin/env -S python3.11 -u\n"),
            ("bin/perl", "#!/usr/bin/perl\n# sh\n"),
            ("deploy/prerm", "#!/bin/sh -e\n"),
            ("examples/old.py", ""),
            ("examples/untyped.py", ""),
            ("src/lib.rs", "#![no_std]\n"),
            ("tests/long/compat/lag.py", ""),
            ("tests/fixtures/make.py", ""),
            ("tests/lab/lab_test.go", ""),
            ("web/boot.js", ""),
            ("web/tests/page.mjs", ""),
        ];
        let source =
            |(path, start)| Some(Source { language: language(path, start)?, path: path.into() });
        files.into_iter().filter_map(source).collect()
    }

    #[test]
    fn each_check_gets_the_files_of_its_language_without_its_exceptions() {
        let sources = sample();
        let list = "# A comment.\n\nexamples/old.py ruff mypy\nexamples/untyped.py  mypy\n";
        let exceptions = parse_exceptions(list, &sources).unwrap();
        let selected = CHECKS.map(|it| (it.name, it.select(&sources, &exceptions).join(" ")));
        let expected = [
            (
                "ruff",
                "bin/tool examples/untyped.py tests/long/compat/lag.py tests/fixtures/make.py",
            ),
            ("mypy", "bin/tool tests/fixtures/make.py"),
            ("gofmt", "tests/lab/lab_test.go"),
            ("go-vet", "tests/lab/lab_test.go"),
            ("eslint", "web/boot.js web/tests/page.mjs"),
            ("tsc", "web/boot.js"),
            ("shellcheck", ".ci/run deploy/prerm"),
        ];
        assert_eq!(selected, expected.map(|(name, files)| (name, files.to_owned())));
    }

    #[test]
    fn an_exception_without_effect_is_refused() {
        for (line, expected) in [
            ("examples/gone.py ruff", ":2: examples/gone.py does not exist"),
            ("examples/old.py", "checks that read it: ruff, mypy"),
            ("examples/old.py ruff eslint", "checks that read it: ruff, mypy"),
            ("tests/long/compat/lag.py mypy", "checks that read it: ruff"),
        ] {
            let error = parse_exceptions(&format!("\n{line}\n"), &sample()).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }

    #[test]
    fn external_go_tests_belong_to_their_package() {
        assert_eq!(go_package("// A package comment.\npackage raft // kit\n"), "raft");
        assert_eq!(go_package("package raft_test\n"), "raft");
    }
}

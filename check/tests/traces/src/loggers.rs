//! Runs the tracers for Go and Java. Each logs a short run whose last line loses an entry.

use raft_kv_check::{Rule, Run, Suite};
use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) fn check_all() -> Result<(), String> {
    let sources = [
        "../../../examples/traces/tracer.go",
        "../../../examples/traces/Tracer.java",
        "loggers/tracer_test.go",
        "loggers/LostEntry.java",
    ];
    let dir = copy_sources("loggers", &sources)?;
    let go = output(&dir, "GO", "go", "test -v -count=1 tracer.go tracer_test.go")?;
    output(&dir, "JAVAC", "javac", "Tracer.java LostEntry.java")?;
    let java = output(&dir, "JAVA", "java", "-cp . LostEntry")?;
    for (language, text) in [("Go", go), ("Java", java)] {
        let suite = Suite::check(&[(language, &text)], &[]).map_err(|error| error.to_string())?;
        let Run { trace, report } = &suite.runs[0];
        let found = report.violations.first().map(|first| (first.rule, first.step + 1));
        if found != Some((Rule::Persist, trace.steps.len())) {
            return Err(format!("{language}: expected a lost entry: {}", suite.text()));
        }
        println!("{language}: the lost entry is found in {} events", trace.steps.len());
    }
    Ok(())
}

/// Copies files into a directory beside this program, because Go wants all files of a package in
/// one directory. Their paths are relative to this package.
pub(crate) fn copy_sources(name: &str, sources: &[&str]) -> Result<PathBuf, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let dir = env::current_exe().map_err(|error| error.to_string())?.with_file_name(name);
    for source in sources.iter().map(|source| root.join(source)) {
        let copy = dir.join(source.file_name().unwrap_or_default());
        let copied = std::fs::create_dir_all(&dir).and_then(|()| std::fs::copy(&source, copy));
        copied.map_err(|error| format!("cannot copy {}: {error}", source.display()))?;
    }
    Ok(dir)
}

/// Runs the program that `variable` names, or else `program`.
pub(crate) fn output(
    dir: &Path,
    variable: &str,
    program: &str,
    arguments: &str,
) -> Result<String, String> {
    let mut command = Command::new(env::var_os(variable).unwrap_or(program.into()));
    let output = command.args(arguments.split(' ')).current_dir(dir).output();
    let output = output.map_err(|error| format!("cannot run {program}: {error}"))?;
    let [text, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    if output.status.success() {
        Ok(text.into())
    } else {
        Err(format!("{program}: {text}{errors}"))
    }
}

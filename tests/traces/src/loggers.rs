//! Runs the tracers for Go and Java. Each logs a short run whose last line loses an entry.

use raft_kv_check::{Rule, Trace, check};
use std::env;
use std::path::Path;
use std::process::Command;

pub(crate) fn check_all() -> Result<(), String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    // Go wants all files of a package in one directory.
    let dir = env::current_exe().map_err(|error| error.to_string())?.with_file_name("loggers");
    let sources = [
        "../../examples/traces/tracer.go",
        "../../examples/traces/Tracer.java",
        "loggers/tracer_test.go",
        "loggers/LostEntry.java",
    ];
    for source in sources.map(|source| root.join(source)) {
        let copy = dir.join(source.file_name().unwrap_or_default());
        let copied = std::fs::create_dir_all(&dir).and_then(|()| std::fs::copy(&source, copy));
        copied.map_err(|error| format!("cannot copy {}: {error}", source.display()))?;
    }
    let go = output(&dir, "GO", "go", "test -v -count=1 tracer.go tracer_test.go")?;
    output(&dir, "JAVAC", "javac", "Tracer.java LostEntry.java")?;
    let java = output(&dir, "JAVA", "java", "-cp . LostEntry")?;
    for (language, text) in [("Go", go), ("Java", java)] {
        let trace = Trace::parse(&[(language, &text)]).map_err(|error| error.to_string())?;
        let report = check(&trace);
        let found = report.violation.as_ref().map(|it| (it.rule, it.step + 1));
        if found != Some((Rule::Persist, trace.steps.len())) {
            return Err(format!("{language}: expected a lost entry: {}", report.text(&trace)));
        }
        println!("{language}: the lost entry is found in {} events", trace.steps.len());
    }
    Ok(())
}

/// Runs the program that `variable` names, or else `program`.
fn output(dir: &Path, variable: &str, program: &str, arguments: &str) -> Result<String, String> {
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

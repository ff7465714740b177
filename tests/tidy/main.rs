//! Repository rules that the compiler and clippy cannot check, one test per rule.

mod imports;

use imports::Import;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Extensions of hand-written files.
const TEXT: [&str; 9] = ["rs", "js", "css", "html", "toml", "md", "json", "yml", "script"];

/// Directories that are generated or belong to a tool.
const GENERATED: [&str; 7] =
    [".git", "target", "raft-data", "dist", "pkg", "node_modules", "native/page"];

#[test]
fn parts_of_the_replica_cannot_change_it() {
    let mut found = Vec::new();
    for part in ["requests", "storage", "health", "settings", "jobs"] {
        found.extend(code_lines(&format!("core/replica/src/{part}"), |line| {
            words(line).any(|word| word == "Replica")
                || ["State", "Raft", "Store", "Effects"].iter().any(|name| {
                    line.split("&mut ").skip(1).any(|rest| words(rest).next() == Some(name))
                })
        }));
    }
    found.retain(|line| !line.contains("/tests.rs:"));
    assert_none(&found, "take `&State`, and return a decision for the wiring to carry out");
}

#[test]
fn the_api_imports_none_of_the_messages_that_carry_it() {
    assert_imports("core/protocol/src/lib.rs", "api", &["client", "request", "wire"]);
}

#[test]
fn values_know_nothing_of_keys_and_versions() {
    assert_imports("core/store/src/lib.rs", "values", &["store"]);
    let named = code_lines("core/store/src/values", |line| {
        words(line).any(|word| ["Key", "Version"].contains(&word)) || line.contains("::api")
    });
    assert_none(&named, "`values` knows only handles; the store maps versions to them");
}

/// Checks that this module of a crate imports none of the `forbidden` ones.
fn assert_imports(root: &str, module: &str, forbidden: &[&str]) {
    let mut imports = imports_of(root);
    imports.retain(|import| import.from == module);
    assert!(!imports.is_empty(), "the search has found no import of `{module}`");
    imports.retain(|import| forbidden.contains(&import.to.as_str()));
    let found = Vec::from_iter(imports.iter().map(Import::to_string));
    assert_none(&found, "a lower module must not import a higher one");
}

#[test]
fn every_job_registers_its_clone_of_the_store() {
    let pushes = code_lines("core/replica/src/replica", |line| line.contains("self.effects.jobs."));
    assert_eq!(pushes.len(), 1, "start a job with `Replica::start_job`: {pushes:#?}");
}

#[test]
fn only_the_owner_of_the_disk_orders_its_tasks() {
    let mut found = code_lines("core/replica/src", |line| line.contains("StorageTask::"));
    let allowed = [
        "core/replica/src/storage",
        "core/replica/src/replica/tests",
        "core/replica/src/in_memory.rs",
    ];
    found.retain(|line| !allowed.iter().any(|path| line.starts_with(path)));
    assert_none(&found, "decide this in core/replica/src/storage");
}

#[test]
fn only_blocks_compress() {
    let mut found = code_lines("core", |line| words(line).any(|word| word == "lz4_flex"));
    found.retain(|line| !line.starts_with("core/store/src/blocks.rs:"));
    assert_none(
        &found,
        "use core/store/src/blocks.rs, so that `cargo xtask costs` counts the bytes",
    );
}

#[test]
fn the_planner_knows_nothing_of_kubernetes() {
    let found = code_lines("core/admin/src/plan", |line| {
        line.contains("/registry") || line.to_lowercase().contains("kubernetes")
    });
    assert_none(&found, "put this into core/admin/src/kubernetes");
}

#[test]
fn sibling_modules_form_no_cycle() {
    let mut found = Vec::new();
    for root in crate_roots() {
        for parent in parents_in(&root) {
            let parent = Vec::from_iter(parent.split('/').filter(|name| !name.is_empty()));
            let imports = imports_within(&root, &parent);
            for cycle in imports::cycles(&imports) {
                found.push(format!("a cycle in {root}:"));
                found.extend(cycle.iter().map(|import| format!("    {import}")));
            }
        }
    }
    assert_none(&found, "move what the modules share into the lower one, or into a new one");
}

#[test]
fn packages_depend_on_each_other_in_one_direction() {
    // Each directory, and the packages that it may use, without the prefix `raft-kv-`. Cargo holds
    // the code to the manifests, and this test holds the manifests to the picture in
    // ARCHITECTURE.md.
    let node = "consensus protocol store log replica";
    let allowed = [
        ("bench", "protocol etcd-api net client cli launcher bench-data"),
        ("bench/core", &format!("{node} testbed bench-data")),
        ("bench/costs", "etcd-api client launcher core-bench"),
        ("bench/data", ""),
        ("consensus", ""),
        ("core/protocol", "consensus"),
        ("core/store", "protocol"),
        ("core/log", "consensus protocol store"),
        ("core/replica", "consensus protocol store log"),
        // Only its tests use the store.
        ("core/admin", "protocol store"),
        ("sim", &format!("{node} admin check")),
        // The checker of traces must share no logic with the Raft that it can check.
        ("check", "text"),
        ("docs", "admin"),
        ("etcd-api", ""),
        ("native/text", ""),
        ("native/system", "protocol"),
        ("native/net", "protocol text"),
        // Only its doctest uses the server.
        ("native/client", "protocol net server"),
        ("native/backup", "consensus protocol store log etcd-api net client text"),
        ("native/disk", &format!("{node} net system backup")),
        ("native/server", &format!("{node} etcd-api net client system backup disk")),
        // Only its doctest uses the server.
        ("native/allocator", "system server"),
        ("native/cli", "protocol store log admin etcd-api net client backup text"),
        ("native/program", "consensus protocol admin net backup server allocator cli text"),
        // Only its examples use the client and the server.
        ("native", "allocator cli program manual client server"),
        ("web", &format!("{node} admin sim check testbed manual")),
        ("tests/testbed", node),
        ("tests/launcher", ""),
        ("web/server", ""),
        ("web/bundler", ""),
        ("xtask", ""),
    ];
    for (package, allowed) in allowed {
        let manifest = read(&root().join(package).join("Cargo.toml"));
        for line in manifest.lines() {
            let key = line.split(['.', '=', ' ']).next().unwrap_or(line);
            let is_allowed = |name| allowed.split(' ').any(|it| it == name);
            assert!(
                key != "xtask" && key.strip_prefix("raft-kv-").is_none_or(is_allowed),
                "{package} must not depend on {key}; allowed: {allowed}"
            );
        }
    }
}

#[test]
fn libraries_build_nothing_that_only_others_need() {
    for (package, forbidden) in [
        ("raft-kv-client", "raft-kv-store argon2 bcrypt rcgen tonic"),
        ("raft-kv-server", "clap toml saphyr jiff object_store reqwest age zstd rcgen"),
        ("raft-kv-cli", "raft-kv-replica"),
        ("raft-kv-admin", "raft-kv-store"),
    ] {
        let tree = cargo(&format!("tree --locked --edges normal,build --prefix none -p {package}"));
        for name in tree.lines().filter_map(|line| line.split(' ').next()) {
            assert!(
                !forbidden.split(' ').any(|it| it == name),
                "{package} must not build {name}; see `cargo tree -p {package} -i {name}`"
            );
        }
    }
}

#[test]
fn an_edit_of_the_manual_or_of_the_page_rebuilds_no_library_of_the_node() {
    for (package, users) in
        [("raft-kv-manual", "raft-kv raft-kv-tidy raft-kv-web"), ("raft-kv", "")]
    {
        let tree = cargo(&format!("tree --locked --workspace --prefix none --invert {package}"));
        for name in tree.lines().skip(1).filter_map(|line| line.split(' ').next()) {
            assert!(users.split(' ').any(|it| it == name), "{name} must not depend on {package}");
        }
    }
    let embeds = |line: &str| {
        line.contains("include_") && (line.contains("/docs/") || line.contains("/web/"))
    };
    let found = ["core", "native", "sim", "tests/core", "tests/images", "tests/node"];
    assert_none(&found.map(|dir| code_lines(dir, embeds)).concat(), "read the file at run time");
}

#[test]
fn a_release_build_watches_all_sources_of_the_page() {
    let script = read(&root().join("native/build.rs"));
    let (_, rest) = script.split_once("const SOURCES: &str = \"").expect("it lists the sources");
    let watched = Vec::from_iter(rest.split('"').next().unwrap().split_whitespace());
    let target = "--target wasm32-unknown-unknown";
    let tree =
        cargo(&format!("tree --locked --edges normal --prefix none {target} -p raft-kv-web"));
    for path in tree.lines().filter_map(|line| line.split_once(" (/")?.1.split(')').next()) {
        let dir = Path::new("/").join(path);
        let is_watched = watched.iter().any(|source| dir.starts_with(root().join(source)));
        assert!(is_watched, "add {} to SOURCES in native/build.rs", relative(&dir));
    }
}

#[test]
fn the_page_has_the_tag_that_a_node_replaces() {
    let tag = r#"<html lang="en">"#;
    assert!(read(&root().join("web/index.html")).contains(tag), "see native/net/src/page.rs");
}

#[test]
fn the_client_links_few_of_our_lines() {
    let tree = cargo("tree --locked --edges normal --prefix none -p raft-kv-client");
    let paths = tree.lines().filter_map(|line| line.split_once(" (/")?.1.split(')').next());
    let sources = BTreeSet::from_iter(paths.map(|path| Path::new("/").join(path).join("src")));
    let mut linked = files(&["rs"]);
    linked.retain(|file| sources.iter().any(|source| file.starts_with(source)));
    let lines: usize = linked.iter().map(|file| read(file).lines().count()).sum();
    assert!((1..=24_000).contains(&lines), "{lines} lines; move what only a node needs upwards");
}

#[test]
fn the_examples_import_only_the_client_and_the_embedded_node() {
    let is_internal = |word: &str| {
        word.starts_with("raft_kv") && !["raft_kv_client", "raft_kv_server"].contains(&word)
    };
    let found = code_lines("examples", |line| words(line).any(is_internal));
    assert_none(&found, "export this from raft-kv-client");
}

/// Cargo enables the features that the selected packages need, and builds a crate again whenever
/// those of a dependency differ. A selection has at least the features of a library alone, and at
/// most those of the whole workspace, so it is enough to compare these two.
#[test]
fn the_core_and_the_simulator_are_built_alike_for_any_selection_of_packages() {
    let crates = |selection: &str| {
        let tree = cargo(&format!("tree --locked --prefix none --format {{p}}:{{f}} {selection}"));
        Vec::from_iter(tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()))
    };
    let (workspace, wasm) = ("--workspace", "--target wasm32-unknown-unknown -p raft-kv-web");
    for (least, most) in [
        ("-p raft-kv-protocol", workspace),
        ("-p raft-kv-replica", workspace),
        ("-p raft-kv-sim", workspace),
        (wasm, wasm),
    ] {
        let most = crates(most);
        let mut different = crates(&format!("{least} --edges normal,build"));
        different.retain(|line| !most.contains(line));
        let advice = "other packages enable more features of these; see core/protocol/Cargo.toml";
        assert_none(&different, &format!("with `{least}`: {advice}"));
    }
}

#[test]
fn layers_of_the_page_import_only_lower_layers() {
    let layers = ["simulation", "view", "render", "browser", "learn sandbox cluster trace", "app"];
    assert_layers("web/src/lib.rs", &layers);
}

#[test]
fn layers_of_the_server_import_only_lower_layers() {
    let layers = [
        "event_layout life memory metrics options view",
        "settings",
        "net",
        "budget",
        "inbox",
        "transport",
        "driver",
        "api",
        "node",
        "data_dir embed testing",
    ];
    assert_layers("native/server/src/lib.rs", &layers);
    let named = code_lines("native/server/src/transport", |line| {
        ["log::", "files::", "startup::", "transfer::"]
            .iter()
            .any(|module| line.contains(&format!("raft_kv_disk::{module}")))
    });
    assert_none(&named, "only the driver joins the network to the disk");
}

#[test]
fn the_server_leaves_the_files_to_the_disk() {
    let touching = code_lines("native/server/src", |line| {
        line.contains("std::fs") || line.contains("tokio::fs")
    });
    // A Unix socket has a file of its own, outside the data directory.
    let touching = outside(touching, &["net/unix.rs"]);
    assert_none(&touching, "file access belongs in native/disk");
}

#[test]
fn only_the_network_modules_of_a_node_touch_sockets() {
    let sockets = ["TcpStream", "TcpListener", "UdpSocket", "UnixStream", "UnixListener"];
    let touching = node_lines(|line| sockets.iter().any(|socket| line.contains(socket)));
    let network = ["net/", "transport/", "api/"];
    assert_none(
        &outside(touching, &network),
        "sockets belong in the modules that enforce connection limits and timeouts",
    );
}

#[test]
fn the_server_leaves_the_process_to_its_program() {
    let global = ["process::exit", "process::abort", "tokio::signal", "set_hook", "set_global"];
    let found = node_lines(|line| global.iter().any(|it| line.contains(it)));
    assert_none(&found, "a node can be embedded; set its `Fatal`, or move this to the binary");
}

#[test]
fn only_the_driver_owns_the_replica() {
    let naming = node_lines(|line| words(line).any(|word| word == "Replica"));
    assert_none(
        &outside(naming, &["node/replica.rs", "driver.rs", "view.rs"]),
        "only the driver owns the replica; send it an input",
    );
}

#[test]
fn the_simulator_gives_the_core_every_kind_of_input_that_a_real_node_does() {
    let simulated = core_inputs_named_in("sim/src");
    let real =
        &core_inputs_named_in("native/server/src") | &core_inputs_named_in("native/disk/src");
    assert!(
        real.contains("StorageInput::CheckpointCommitted"),
        "the search has found too little: {real:?}"
    );
    let missing: Vec<String> = real.difference(&simulated).cloned().collect();
    assert_none(&missing, "have the simulated driver give this input too, so that seeds test it");
}

/// The variants of the core's inputs and storage tasks that the code in `dir` names, such as
/// `Input::Wake`.
fn core_inputs_named_in(dir: &str) -> BTreeSet<String> {
    let enums = ["Input", "StorageInput", "Fetched", "StorageTask"];
    let mut names = BTreeSet::new();
    for line in code_lines(dir, |line| line.contains("::")) {
        for path in line.split(|character| !is_in_word(character) && character != ':') {
            if path.split_once("::").is_some_and(|(name, _)| enums.contains(&name)) {
                names.insert(path.to_owned());
            }
        }
    }
    names
}

#[test]
fn every_golden_script_begins_with_its_claim() {
    for script in files(&["script"]) {
        let text = read(&script);
        let opening: Vec<_> = text.lines().map_while(|line| line.strip_prefix("# ")).collect();
        assert!(
            opening.last().is_some_and(|line| line.ends_with('.')),
            "{} must begin with a comment that states its claim",
            relative(&script)
        );
    }
}

#[test]
fn checks_skip_only_through_the_helpers_that_fail_in_ci() {
    let helpers = ["tests/launcher/src/lib.rs", "xtask/src/run.rs", "tests/long/compat/stores.py"];
    // Split in two, so that this file does not match.
    let label = concat!("SKIP", "PED:");
    let mut found = find(&["rs", "py", "sh", "js"], |line| line.contains(label));
    found.retain(|line| !helpers.iter().any(|helper| line.starts_with(helper)));
    assert_none(&found, &format!("call `skipped` of one of {helpers:?}"));
}

#[test]
fn the_programs_carry_every_page_of_the_manual() {
    let pages = files(&["md"]).into_iter().map(|file| relative(&file));
    let pages = pages.filter_map(|it| Some(it.strip_prefix("docs/")?.replace(".md", "")));
    let embedded = raft_kv_manual::pages().map(|page| page.path.to_owned());
    let embedded = BTreeSet::from_iter(embedded.chain(["SUMMARY".to_owned()]));
    let pages = pages.chain(["changelog", "deploy"].map(str::to_owned));
    assert_eq!(embedded, BTreeSet::from_iter(pages), "list the pages in docs/manual.rs");
}

#[test]
fn advice_names_a_topic_of_the_manual() {
    let is_dead = |rest: &str| {
        let topic = rest.split(|c: char| !c.is_ascii_lowercase() && c != '-').next().unwrap();
        !topic.is_empty() && raft_kv_admin::manual::find(raft_kv_manual::pages(), topic).is_none()
    };
    let found = find(&["rs", "yml"], |line| line.split("raft-cli manual ").skip(1).any(is_dead));
    assert_none(&found, "name a page or an anchor that exists");

    // An installed program has no files beside it.
    let cites_file = |line: &str| line.contains(" docs/");
    let found = ["consensus/src", "core", "native"].map(|dir| code_lines(dir, cites_file));
    assert_none(&found.concat(), "say `see raft-cli manual TOPIC` instead");
}

#[test]
fn lines_fit_100_columns() {
    // rustfmt does not wrap comments or string literals.
    let long = find(&["rs"], |line| line.chars().count() > 100);
    assert_none(&long, "wrap the comment, or split the string with a backslash");
}

#[test]
fn no_unfinished_work_is_marked() {
    // Split in two, so that this file does not match.
    let words =
        [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X"), concat!("db", "g!(")];
    let found = find(&TEXT, |line| words.iter().any(|word| line.contains(word)));
    assert_none(&found, "finish the work, or document the limitation");
}

#[test]
fn no_trailing_whitespace() {
    let found = find(&TEXT, |line| line.ends_with([' ', '\t', '\r']));
    assert_none(&found, "remove the trailing whitespace");
}

#[test]
fn no_paths_into_home_directories() {
    let paths = [concat!("/ho", "me/"), concat!("/ro", "ot/"), concat!("/Us", "ers/")];
    let found = find(&TEXT, |line| paths.iter().any(|path| line.contains(path)));
    assert_none(&found, "use paths inside the repository");
}

/// Checks that each module imports only from earlier layers. A layer is a list of modules.
fn assert_layers(root: &str, layers: &[&str]) {
    let level = |module: &str| {
        let level = layers.iter().position(|layer| words(layer).any(|it| it == module));
        level.unwrap_or_else(|| panic!("assign the module `{module}` of {root} to a layer"))
    };
    let upward = imports_of(root).into_iter().filter(|it| level(&it.to) >= level(&it.from));
    let found = Vec::from_iter(upward.map(|import| import.to_string()));
    assert_none(&found, "move the shared code to a lower layer");
}

fn imports_of(crate_root: &str) -> Vec<Import> {
    imports_within(crate_root, &[])
}

fn imports_within(crate_root: &str, parent: &[&str]) -> Vec<Import> {
    let read = |path: &Path| fs::read_to_string(root().join(path)).ok();
    imports::within(Path::new(crate_root), parent, &read)
}

/// The modules that have a folder of children, as paths from `crate_root`. The root's is empty.
/// Only a library is searched below its root.
fn parents_in(crate_root: &str) -> BTreeSet<String> {
    let mut parents = BTreeSet::from([String::new()]);
    if let Some(dir) = crate_root.strip_suffix("lib.rs") {
        let folders = files(&["rs"]).into_iter().filter_map(|file| Some(relative(file.parent()?)));
        let modules = folders.filter(|folder| root().join(format!("{folder}.rs")).exists());
        parents.extend(modules.filter_map(|folder| Some(folder.strip_prefix(dir)?.to_owned())));
    }
    parents
}

/// The root files of the workspace's libraries, binaries, tests, examples and benchmarks.
fn crate_roots() -> Vec<String> {
    let metadata = cargo("metadata --no-deps --format-version 1");
    let paths = metadata.split(r#""src_path":""#).skip(1).filter_map(|it| it.split('"').next());
    let roots = Vec::from_iter(paths.map(|path| relative(Path::new(path))));
    assert!(roots.iter().any(|root| root.ends_with("tidy/main.rs")), "cargo's output has changed");
    roots
}

/// Runs cargo in the workspace, and returns its output.
fn cargo(arguments: &str) -> String {
    let mut cargo = Command::new(option_env!("CARGO").unwrap_or("cargo"));
    let output = cargo.args(arguments.split(' ')).current_dir(root()).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c| !is_in_word(c))
}

fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Returns the matching non-comment lines of a module: `dir` and the `.rs` file of that name.
fn code_lines(dir: &str, matches: impl Fn(&str) -> bool) -> Vec<String> {
    let module_file = format!("{dir}.rs");
    let inside = format!("{dir}/");
    find(&["rs"], |line| !line.trim_start().starts_with("//") && matches(line))
        .into_iter()
        .filter(|found| found.starts_with(&inside) || found.starts_with(&module_file))
        .collect()
}

/// The matching lines of the server and of its disk.
fn node_lines(matches: impl Fn(&str) -> bool) -> Vec<String> {
    ["native/server/src", "native/disk/src"].map(|dir| code_lines(dir, &matches)).concat()
}

/// Drops the matches that are in these files and directories of native/server/src.
fn outside(mut found: Vec<String>, paths: &[&str]) -> Vec<String> {
    found.retain(|line| {
        !paths.iter().any(|path| line.starts_with(&format!("native/server/src/{path}")))
    });
    found
}

/// Returns every matching line of the files with these extensions, as `path:number: line`.
fn find(extensions: &[&str], matches: impl Fn(&str) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for path in files(extensions) {
        for (number, line) in (1..).zip(read(&path).split('\n')) {
            if matches(line) {
                found.push(format!("{}:{number}: {}", relative(&path), line.trim()));
            }
        }
    }
    found
}

fn assert_none(found: &[String], advice: &str) {
    assert!(found.is_empty(), "{advice}:\n{}", found.join("\n"));
}

fn files(extensions: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut dirs = vec![root()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).expect("a folder can be listed") {
            let path = entry.expect("a folder can be listed").path();
            if path.is_dir() {
                if !GENERATED.iter().any(|generated| path.ends_with(generated)) {
                    dirs.push(path);
                }
            } else if path.extension().is_some_and(|kind| extensions.iter().any(|k| kind == *k)) {
                found.push(path);
            }
        }
    }
    assert!(
        !found.is_empty(),
        "no files with the extensions {extensions:?}: the test searches the wrong directory"
    );
    found.sort();
    found
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", relative(path)))
}

fn relative(path: &Path) -> String {
    path.strip_prefix(root()).unwrap_or(path).display().to_string()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("the package is in the workspace")
        .to_owned()
}

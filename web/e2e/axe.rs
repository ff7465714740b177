//! Runs the accessibility checker axe-core.

use crate::browser::Browser;
use std::fs;
use std::path::Path;

/// axe-core's tags for WCAG 2.2, levels A and AA.
const STANDARD: &str = "['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa']";

/// A script that runs axe-core and returns each violated rule with its elements, one per line. If
/// the simulation is running, different rules may see different states of the page.
const RUN_AXE: &str = "const done = arguments[0]; \
    const element = (node) => `    ${node.target.join(' ')}: \
        ${node.failureSummary.replace(/\\s+/g, ' ')}\\n`; \
    const rule = (broken) => `  ${broken.id}: \
        ${broken.help}\\n${broken.nodes.map(element).join('')}`; \
    axe.run({ runOnly: STANDARD, resultTypes: ['violations'] }) \
        .then(({ violations }) => done(violations.map(rule).join('')), (error) => \
            done(String(error)))";

/// Runs axe-core on the current page. Returns the violations, or an empty string if there are none.
pub(crate) fn violations(browser: &Browser, target_dir: &Path) -> String {
    if browser.script("return typeof axe") == "undefined" {
        let file = target_dir.join("tools/axe/node_modules/axe-core/axe.min.js");
        let axe = fs::read_to_string(&file).unwrap_or_else(|error| {
            panic!("{}: {error}; `cargo xtask test journeys` downloads axe-core", file.display())
        });
        browser.script(&format!("{axe}; return ''"));
    }
    browser.script_async(&RUN_AXE.replace("STANDARD", STANDARD))
}

#!/bin/sh
# Writes the page's sample traces. Those of the Python example end soon after their mistakes.
set -eu
cd "$(dirname "$0")"

sample() {
    python3 -B ../../examples/traces/figure2.py --mistake "$1" --seed "$2" --seconds 5 |
        grep -v '^#' | sed -n "1,$3p" >"$1.jsonl"
}

# The order of this run's goroutines can differ each time.
cargo run --quiet --manifest-path ../../check/tests/traces/Cargo.toml --target-dir ../../target/traces \
    lab refuses-equal-logs 1 >refuses-equal-logs.jsonl

sample truncates-always 17 110
sample unsaved-vote 14 120
sample compares-lengths 31 330
sample commits-old-term 27 210

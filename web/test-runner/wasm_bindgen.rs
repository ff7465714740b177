//! wasm-pack asks this program for its version, and looks for the test runner beside it.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    wasm_bindgen_cli::wasm_bindgen::run_cli(std::env::args_os())?;
    Ok(())
}

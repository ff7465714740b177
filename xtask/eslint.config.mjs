// The rules for `cargo xtask test linters`. Patterns are relative to the repository root.
import js from "@eslint/js";
import globals from "globals";

export default [
  // ESLint would otherwise ignore a script without an extension.
  { files: ["**/!(*.*)"] },
  js.configs.recommended,
  {
    files: ["web/**/*.{js,mjs}"],
    // The bindings that wasm-bindgen generates define `wasm_bindgen`.
    languageOptions: {
      globals: { ...globals.browser, ...globals.worker, wasm_bindgen: "readonly" },
    },
  },
  { ignores: ["web/**/*.{js,mjs}"], languageOptions: { globals: globals.node } },
];

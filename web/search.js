// The web worker that runs a seed search, with the page's own WebAssembly module.
// In raft-kv.html, the bindings precede this script.
if (typeof wasm_bindgen === "undefined") importScripts("raft_web.js");
onmessage = async ({ data: [module, task] }) => {
  try {
    await wasm_bindgen({ module_or_path: module });
    wasm_bindgen.search_seeds(task, (progress) => postMessage(progress));
  } catch (error) {
    // After a panic, the panic hook has stored the message in `raftPanic`.
    postMessage(`failed ${globalThis.raftPanic ?? error?.message ?? error}`);
  }
};

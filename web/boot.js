// Starts the WebAssembly module, or explains why it cannot run.
const fail = (reason, advice) => {
  const main = document.createElement("main");
  main.className = "loading failed";
  const alert = main.appendChild(document.createElement("p"));
  alert.role = "alert";
  alert.textContent = `The page stopped: ${reason}. ${advice}`;
  document.querySelector("main").replaceWith(main);
};
// A panic aborts the module with a RuntimeError. The panic hook stores the message in `raftPanic`.
const failOnPanic = () =>
  fail(globalThis.raftPanic ?? "it crashed", "This is a bug. Reload the page, and please report its address.");
addEventListener("error", ({ error }) => {
  if (error instanceof WebAssembly.RuntimeError) failOnPanic();
});
// raft-kv.html cannot fetch files, so it holds the gzipped module and the worker's script as text.
const inline = (name) => document.getElementById(`inline-${name}`)?.textContent;
const unpack = (base64) => {
  const text = atob(base64);
  const gzipped = new Uint8Array(text.length).map((_, index) => text.charCodeAt(index));
  return new Response(new Response(gzipped).body.pipeThrough(new DecompressionStream("gzip"))).arrayBuffer();
};
try {
  if (inline("module")) {
    const worker = new Blob([inline("bindings"), "\n", inline("search")], { type: "text/javascript" });
    document.documentElement.dataset.searchWorker = URL.createObjectURL(worker);
  }
  await wasm_bindgen({ module_or_path: inline("module") ? unpack(inline("module")) : "raft_web_bg.wasm" });
  wasm_bindgen.run();
  performance.mark("drawn");
} catch (error) {
  if (globalThis.raftPanic) failOnPanic();
  else fail(error?.message ?? error, "Reload the page. It needs a browser from mid-2024 or later.");
  throw error;
}

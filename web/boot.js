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
try {
  const { default: start, run } = await import("./raft_web.js");
  await start();
  run();
  performance.mark("drawn");
} catch (error) {
  if (globalThis.raftPanic) failOnPanic();
  else fail(error?.message ?? error, "Reload the page. It needs a browser from mid-2024 or later.");
  throw error;
}

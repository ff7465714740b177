// Starts the simulator, or says in words why it cannot.
const idle = (is) => {
  document.body.classList.toggle("loading", is);
  for (const part of document.querySelectorAll(".top, .panels, .transport, .clients")) part.inert = is;
};
const fail = (why, advice) => {
  idle(true);
  document.documentElement.classList.add("failed");
  for (const id of ["sentence", "live"]) {
    document.getElementById(id).textContent = `The simulator stopped: ${why}. Reload the page; ${advice}.`;
  }
};
// A panic aborts the module with a RuntimeError. The panic hook stores the message in `raftPanic`.
const failOnPanic = () => {
  const message = globalThis.raftPanic ? ` (${globalThis.raftPanic})` : "";
  fail(`this is a bug${message}`, "its address says how to come here again");
};
addEventListener("error", ({ error }) => {
  if (error instanceof WebAssembly.RuntimeError) failOnPanic();
});
try {
  idle(true);
  const { default: start, run } = await import("./raft_web.js");
  await start();
  idle(false);
  run();
  performance.mark("drawn");
} catch (error) {
  if (globalThis.raftPanic) failOnPanic();
  else fail(error?.message ?? error, "it needs all its files, and a browser from 2022 or later");
  throw error;
}

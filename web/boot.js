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
// A panic ends the module, and has no words there: the same run in a test or on the command line has them.
addEventListener("error", ({ error }) => {
  if (error instanceof WebAssembly.RuntimeError) fail("this is a bug", "its address says how to come here again");
});
try {
  idle(true);
  const { default: start, run } = await import("./raft_web.js");
  await start();
  idle(false);
  run();
  performance.mark("drawn");
} catch (error) {
  fail(error?.message ?? error, "it needs all its files, and a browser from 2022 or later");
  throw error;
}

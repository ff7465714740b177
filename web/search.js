// The web worker that runs a seed search, with the page's own WebAssembly module.
import start, { search_seeds } from "./raft_web.js";
onmessage = async ({ data: task }) => {
  try {
    await start();
    search_seeds(task, (progress) => postMessage(progress));
  } catch (error) {
    // After a panic, the panic hook has stored the message in `raftPanic`.
    postMessage(`failed ${globalThis.raftPanic ?? error?.message ?? error}`);
  }
};

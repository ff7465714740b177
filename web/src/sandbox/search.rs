//! Runs a seed search in a web worker, so that the page stays responsive.

use crate::browser::dom::{self, Result};
use crate::simulation::search::{self, Progress, Task};
use wasm_bindgen::prelude::wasm_bindgen;
use wasm_bindgen::{JsCast, JsValue};
use web_sys::js_sys::{Array, Date, Function};
use web_sys::{Event, MessageEvent, Worker};

/// The worker's entry point, which `search.js` calls. Passes each encoded [`Progress`] to `post`.
#[wasm_bindgen]
#[allow(unreachable_pub, reason = "JavaScript calls it")]
pub fn search_seeds(task: &str, post: &Function) -> Result {
    dom::install_panic_hook();
    let task = Task::parse(task).ok_or("the search task is malformed")?;
    search::run(task, &Date::now, &mut |progress| {
        dom::report(post.call1(&JsValue::NULL, &progress.encode().into()).map(drop));
    });
    Ok(())
}

/// A running search. Dropping it stops the worker.
pub(super) struct SearchWorker {
    pub(super) task: Task,
    pub(super) worker: Worker,
}

impl SearchWorker {
    pub(super) fn start(task: Task) -> Result<Self> {
        // In the single-file page, `boot.js` gives the script an address.
        let script = dom::html().get_attribute("data-search-worker");
        let worker = Worker::new(script.as_deref().unwrap_or("search.js"))?;
        worker.post_message(&Array::of2(&wasm_bindgen::module(), &task.to_string().into()))?;
        Ok(Self { task, worker })
    }

    /// Decodes a worker's `message` or `error` event.
    pub(super) fn progress(event: &Event) -> Progress {
        match event.unchecked_ref::<MessageEvent>().data().as_string() {
            Some(text) => Progress::decode(&text),
            None => Progress::Failed("the worker could not start".to_owned()),
        }
    }
}

impl Drop for SearchWorker {
    fn drop(&mut self) {
        self.worker.terminate();
    }
}

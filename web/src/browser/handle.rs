//! Connects a component's state to the browser's callbacks.

use super::dom::{self, Result};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use wasm_bindgen::JsCast;
use wasm_bindgen::closure::Closure;
use web_sys::js_sys::Function;
use web_sys::{Element, Event, EventTarget, ResizeObserver};

/// A shared reference to a component, through which callbacks get `&mut T`. A component may keep
/// its own handle: components live as long as the document.
pub struct Handle<T>(Rc<Shared<T>>);

struct Shared<T> {
    /// `None` during construction.
    component: RefCell<Option<T>>,
    is_frame_requested: Cell<bool>,
}

type Update<T> = Box<dyn FnOnce(&mut T) -> Result>;

impl<T> Clone for Handle<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: 'static> Handle<T> {
    /// Builds a component, which can register its listeners meanwhile.
    pub fn new(build: impl FnOnce(Self) -> Result<T>) -> Result<Self> {
        let shared = Shared { component: RefCell::new(None), is_frame_requested: Cell::new(false) };
        let handle = Self(Rc::new(shared));
        let mut slot = handle.0.component.borrow_mut();
        *slot = Some(build(handle.clone())?);
        drop(slot);
        Ok(handle)
    }

    /// Runs `update` on the component and reports its error.
    ///
    /// Some DOM calls, such as `focus`, dispatch events synchronously. An update that arrives
    /// during another one therefore runs right after it.
    pub fn update(&self, update: impl FnOnce(&mut T) -> Result + 'static) {
        self.run(Box::new(update));
    }

    fn run(&self, update: Update<T>) {
        match self.0.component.try_borrow_mut() {
            Ok(mut component) => dom::report(component.as_mut().map_or(Ok(()), update)),
            Err(_) => dom::window().queue_microtask(&self.callback(update)),
        }
    }

    fn callback(&self, update: Update<T>) -> Function {
        let handle = self.clone();
        once(Box::new(move || handle.run(update)))
    }

    /// Calls `handler` for each event with one of the space-separated `names`, for as long as
    /// `target` exists.
    pub fn listen(
        &self,
        target: &EventTarget,
        names: &str,
        handler: fn(&mut T, &Event) -> Result,
    ) -> Result {
        let handle = self.clone();
        listen(target, names, Box::new(move |event| handle.update(move |it| handler(it, &event))))
    }

    /// Calls `handler` whenever the size of `element` changes.
    pub fn observe_size(&self, element: &Element, handler: fn(&mut T) -> Result) -> Result {
        let handle = self.clone();
        let callback = Closure::<dyn Fn()>::new(move || handle.update(handler)).into_js_value();
        ResizeObserver::new(callback.unchecked_ref())?.observe(element);
        Ok(())
    }

    /// Calls `handler` once, after `delay_ms`.
    pub fn after(&self, delay_ms: i32, handler: fn(&mut T) -> Result) -> Result {
        let callback = self.callback(Box::new(handler));
        dom::window().set_timeout_with_callback_and_timeout_and_arguments_0(&callback, delay_ms)?;
        Ok(())
    }

    /// Calls `handler` before the next repaint, unless a frame is already requested.
    pub fn request_frame(&self, handler: fn(&mut T) -> Result) -> Result {
        if self.0.is_frame_requested.replace(true) {
            return Ok(());
        }
        let handle = self.clone();
        let callback = self.callback(Box::new(move |component| {
            handle.0.is_frame_requested.set(false);
            handler(component)
        }));
        dom::window().request_animation_frame(&callback).map(drop)
    }
}

/// Wraps a closure as a JavaScript function that may be called once.
pub fn once(callback: Box<dyn FnOnce()>) -> Function {
    Closure::once_into_js(callback).unchecked_into()
}

/// Adds a listener for the space-separated event `names`. It is garbage-collected with `target`.
pub fn listen(target: &EventTarget, names: &str, listener: Box<dyn Fn(Event)>) -> Result {
    let listener: Function = Closure::wrap(listener).into_js_value().unchecked_into();
    names.split(' ').try_for_each(|name| target.add_event_listener_with_callback(name, &listener))
}

//! Polls a future inside another tokio runtime's context, so that its timers and blocking tasks use that runtime. No
//! task is spawned: the awaiting task owns and drops the future.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::runtime::Handle;

pub struct InRuntime<'a, F> {
    pub runtime: &'a Handle,
    pub future: Pin<&'a mut F>,
}

impl<F: Future> Future for InRuntime<'_, F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let _inside = self.runtime.enter();
        self.future.as_mut().poll(context)
    }
}

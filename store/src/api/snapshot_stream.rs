//! Long streams of responses, which must not delay the member's other work.

use futures_util::{Stream, stream};

use crate::service::Consensus;

/// Streams the items of an iterator that holds much memory. Another thread generates each item, and frees the memory.
///
/// Yielding between items would not be enough. With a fast client, the stream's task and the connection's wake each
/// other for dozens of turns before the runtime polls the network again.
pub(super) fn stream_in_background<C: Consensus, I>(consensus: C, items: I) -> impl Stream<Item = I::Item>
where
    I: Iterator<Item: Send> + Send + 'static,
{
    let items = OffloadedDrop {
        consensus,
        items: Some(items),
    };
    stream::unfold(items, |mut items| async {
        let consensus = items.consensus.clone();
        let (item, items) = consensus.offload(move || (items.next(), items)).await;
        Some((item?, items))
    })
}

struct OffloadedDrop<C: Consensus, I: Send + 'static> {
    consensus: C,
    /// `None` only while this is dropped.
    items: Option<I>,
}

impl<C: Consensus, I: Iterator + Send> Iterator for OffloadedDrop<C, I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        self.items.as_mut()?.next()
    }
}

impl<C: Consensus, I: Send> Drop for OffloadedDrop<C, I> {
    fn drop(&mut self) {
        let consensus = self.consensus.clone();
        let items = self.items.take();
        let free = async move { consensus.offload(move || drop(items)).await };
        self.consensus.spawn(Box::pin(free));
    }
}

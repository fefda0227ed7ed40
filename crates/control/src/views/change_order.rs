//! Items in the order of their last change. Thousands of streams read the newest ones, so these lie side by side in memory: in a tree,
//! waiting for memory took a third of a server's time.

use std::sync::Arc;

/// Items of one page, which a change copies.
const PAGE_ITEMS_MAX: usize = 64;

/// The place of an item. Later ones are higher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Position(u64);

/// Never empty.
type Page<T> = Arc<Vec<(Position, T)>>;

/// Clones share their data.
#[derive(Debug, Clone)]
pub(super) struct ChangeOrder<T> {
    pages: Arc<Vec<Page<T>>>,
    /// Of the last item that was added. No item has the default.
    last: Position,
}

impl<T> Default for ChangeOrder<T> {
    fn default() -> Self {
        Self { pages: Arc::default(), last: Position::default() }
    }
}

impl<T: Clone> ChangeOrder<T> {
    pub(super) fn push(&mut self, item: T) -> Position {
        self.last.0 += 1;
        let pages = Arc::make_mut(&mut self.pages);
        match pages.last_mut().filter(|page| page.len() < PAGE_ITEMS_MAX) {
            Some(page) => Arc::make_mut(page).push((self.last, item)),
            None => pages.push(Arc::new(vec![(self.last, item)])),
        }
        self.last
    }

    /// Returns whether there was such an item.
    pub(super) fn remove(&mut self, position: Position) -> bool {
        let (page, at) = self.find(|other, _| other < position);
        if self.pages.get(page).is_none_or(|items| items[at].0 != position) {
            return false;
        }
        let pages = Arc::make_mut(&mut self.pages);
        Arc::make_mut(&mut pages[page]).remove(at);
        if page > 0 && pages[page - 1].len() + pages[page].len() <= PAGE_ITEMS_MAX {
            let items = Arc::unwrap_or_clone(pages.remove(page));
            Arc::make_mut(&mut pages[page - 1]).extend(items);
        } else if pages[page].is_empty() {
            pages.remove(page);
        }
        true
    }

    /// The items behind those for which `is_known` holds, which must be the first ones.
    pub(super) fn after(&self, is_known: impl Fn(Position, &T) -> bool) -> impl Iterator<Item = &(Position, T)> {
        let (page, at) = self.find(is_known);
        self.pages[page..].iter().flat_map(|page| page.iter()).skip(at)
    }

    /// The page and the place there of the first item for which `is_before` does not hold.
    fn find(&self, is_before: impl Fn(Position, &T) -> bool) -> (usize, usize) {
        let is_before = |(position, item): &(Position, T)| is_before(*position, item);
        let page = self.pages.partition_point(|page| page.last().is_some_and(is_before));
        (page, self.pages.get(page).map_or(0, |page| page.partition_point(is_before)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_order_and_earlier_clones_while_items_move_to_the_end() {
        let mut order = ChangeOrder::default();
        let mut expected: Vec<(Position, usize)> = (0..500).map(|item| (order.push(item), item)).collect();
        let (first, first_expected) = (order.clone(), expected.clone());
        for step in 0..2_000 {
            let (position, item) = expected.remove(step * 7_919 % expected.len());
            assert!(order.remove(position) && !order.remove(position));
            expected.push((order.push(item), item));
            let from = step % expected.len();
            assert!(order.after(|position, _| position < expected[from].0).eq(&expected[from..]), "step {step}");
        }
        assert!(first.after(|_, _| false).eq(&first_expected));
        assert!(order.pages.len() < 500 / 10, "{} pages", order.pages.len());
        assert!(expected.into_iter().all(|(position, _)| order.remove(position)) && order.pages.is_empty());
    }
}

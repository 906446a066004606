//! Decides whether pops without a reply explain the elements that a queue has lost.

use std::ops::RangeInclusive;
use std::time::Duration;

/// When an element may have been in the queue, or when a pop may have run.
pub type Period = RangeInclusive<Duration>;

/// Gives each element a pop of its own at the same time. Returns the index of an element that gets none.
pub fn find_unexplained(elements: &[Period], pops: &[Period]) -> Option<usize> {
    let mut matching = Matching { elements, pops, element_of_pop: vec![None; pops.len()] };
    (0..elements.len()).find(|element| !matching.augment(*element, &mut vec![false; pops.len()]))
}

/// A bipartite matching.
struct Matching<'a> {
    elements: &'a [Period],
    pops: &'a [Period],
    element_of_pop: Vec<Option<usize>>,
}

impl Matching<'_> {
    fn augment(&mut self, element: usize, visited: &mut [bool]) -> bool {
        let queued = &self.elements[element];
        for (pop, running) in self.pops.iter().enumerate() {
            let overlaps = running.start() <= queued.end() && queued.start() <= running.end();
            if overlaps
                && !std::mem::replace(&mut visited[pop], true)
                && self.element_of_pop[pop].is_none_or(|other| self.augment(other, visited))
            {
                self.element_of_pop[pop] = Some(element);
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pop_explains_one_element_of_its_own_time() {
        let period = |from, to| Duration::from_secs(from)..=Duration::from_secs(to);
        let pops = [period(1, 2), period(5, 6)];
        assert_eq!(find_unexplained(&[period(0, 9), period(2, 3)], &pops), None);
        assert_eq!(find_unexplained(&[period(3, 4)], &pops), Some(0));
        assert_eq!(find_unexplained(&[period(4, 5), period(6, 7)], &pops), Some(1));
    }
}

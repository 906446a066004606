//! Upper bounds on the work for each byte of a value, which a caller checks before it begins.
//!
//! The unit is that of the meter: the work to copy a byte. Each bound is for the worst value, such as an
//! object with many short names, or an array of digits.

/// To validate a value.
pub(crate) const PARSE: usize = 4;
/// To find one member or element, or for one step of a binary search.
pub(crate) const SCAN: usize = 2;
/// To decode strings or numbers, and to compare them with a literal.
pub(crate) const COMPARE: usize = 16;
/// To visit all members or elements. An object is sorted, because only the last member with a name counts.
pub(crate) const VISIT: usize = 16;

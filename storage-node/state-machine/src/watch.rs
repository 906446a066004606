//! The part of watches that needs only a partition's state: which keys they select, the changes
//! that are stored in its history, and the tokens with which they resume.

pub mod interest;
pub mod reader;
pub mod resume_token;

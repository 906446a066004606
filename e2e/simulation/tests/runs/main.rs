//! Tests of the simulation itself. They are one program, because each program would be linked separately.

mod finds_known_bugs;
mod hot_table;
mod repeats_itself;
mod seeds;

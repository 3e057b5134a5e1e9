//! The file format of `rollcall export` and `rollcall apply`.

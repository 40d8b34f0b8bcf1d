//! Holds the example `bill_input`. The benchmarks themselves are the scripts in this folder.

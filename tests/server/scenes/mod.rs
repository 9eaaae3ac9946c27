//! Loads under which one client could harm the others. Each scene runs at its size and at a tenth of it. `ZKFAST_SCENES=full` gives
//! the sizes of production, and judges times.

mod client_cores;

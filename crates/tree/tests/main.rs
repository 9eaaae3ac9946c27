//! The tree through its public interface. The tests are one program, so that shared code is compiled once.

mod against_naive;
mod large_requests;
mod quotas;
mod readers;
mod rules;

//! Measures the cost, latency and availability of protocols in simulated time.

pub mod run;
pub mod sheet;
pub mod zones;

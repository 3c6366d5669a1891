//! The server as its callers see it: a real engine, a router that tests drive, gRPC in between.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod admin;
mod atomic;
mod backup;
mod batch;
mod buffers;
mod catch_up;
mod connections;
mod cut_proxy;
mod damage;
mod deadline;
mod fake_router;
mod field_faults;
mod get_stream;
mod harness;
mod hot_client;
mod increment;
mod last_word;
mod loading;
mod loads;
mod membership;
mod merge;
mod moves;
mod orders;
mod pair;
mod past;
mod point;
mod rates;
mod refusals;
mod request_ids;
mod scan;
mod shutdown;
mod slow_reader;
mod split;
mod traces;
mod watch;

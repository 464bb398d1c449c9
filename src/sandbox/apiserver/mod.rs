//! The in-memory API server: request pipeline, storage and discovery.

pub mod authorization;
pub mod discovery;
pub mod encode;
pub mod error;
pub mod handlers;
pub mod interceptor;
pub mod listener;
pub mod registry;
pub mod request;
pub mod route;
pub mod selectors;
pub mod service;
pub mod storage;
pub mod table;

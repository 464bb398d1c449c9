//! The in-memory API server: request pipeline, storage and discovery.

pub(crate) mod authorization;
pub(crate) mod discovery;
pub(crate) mod encode;
pub(crate) mod error;
pub(crate) mod handlers;
pub(crate) mod interceptor;
pub(crate) mod listener;
pub(crate) mod registry;
pub(crate) mod request;
pub(crate) mod route;
pub(crate) mod selectors;
pub(crate) mod service;
pub(crate) mod storage;
pub(crate) mod table;

//! Tests of the reports. One binary, since each test binary links the whole crate: add new files as modules here.

mod campaign;
mod drawing;
mod files;
mod index;
mod page;
mod schema;
mod support;
mod texts;

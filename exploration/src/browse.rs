//! Browsing the model state by state, with stateright's Explorer.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use stateright::{Model as _, Path};

use crate::model::Protocol;
use crate::settings::Settings;
use crate::trace::TraceStep;

/// Returns the model for browsing: nodes keep their names from one state to the next.
fn browsable_model(settings: &Settings) -> Protocol {
    Protocol {
        keeps_names: true,
        ..Protocol::new(settings.clone())
    }
}

/// Returns the address of the page at the end of a trace.
pub fn page(settings: &Settings, port: u16, trace: &[TraceStep]) -> String {
    let protocol = browsable_model(settings);
    let steps: Vec<_> = trace.iter().map(|taken| taken.step).collect();
    let path = Path::from_actions(&protocol, settings.founded(), steps.iter());
    let fragment = path.map_or_else(String::new, |path| format!("/{}", path.encode(&protocol)));
    format!("http://{}:{port}/#/steps{fragment}", Ipv4Addr::LOCALHOST)
}

/// Serves the pages on the loopback address until the program ends. Returns only if the port is not available.
pub fn browse(settings: &Settings, port: u16) -> io::Error {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    // The server would panic if the port were taken.
    if let Err(error) = TcpListener::bind(address) {
        return io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"));
    }
    let _ended = browsable_model(settings).checker().serve(address);
    io::Error::other("the server stopped")
}

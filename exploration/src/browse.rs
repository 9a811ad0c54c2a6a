//! Browsing the model state by state, with stateright's Explorer.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use stateright::{Model as _, Path};

use crate::model::RaftModel;
use crate::scope::Scope;
use crate::state::State;
use crate::trace::TraceEvent;

impl Scope {
    /// Returns the address of the page at the end of a trace.
    pub fn page(&self, port: u16, trace: &[TraceEvent]) -> String {
        let model = self.browsable_model();
        let initial = match trace.first() {
            Some(first) => State::founded(first.state.cluster.founders),
            None => self.founded(),
        };
        let path = Path::from_actions(&model, initial.into(), trace.iter().map(|taken| &taken.event));
        let fragment = path.map_or_else(String::new, |path| format!("/{}", path.encode(&model)));
        format!("http://{}:{port}/#/steps{fragment}", Ipv4Addr::LOCALHOST)
    }

    /// Serves the pages on the loopback address until the program ends. Returns only if the port is not available.
    pub fn browse(&self, port: u16) -> io::Error {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        // The server would panic if the port were taken.
        if let Err(error) = TcpListener::bind(address) {
            return io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"));
        }
        let _ended = self.browsable_model().checker().serve(address);
        io::Error::other("the server stopped")
    }

    /// Returns the model for browsing: nodes keep their names from one state to the next.
    fn browsable_model(&self) -> RaftModel {
        let mut model = RaftModel::new(self);
        model.protocol.keeps_names = true;
        model
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Event, Invariant, ModelLayer, Step};

    #[test]
    fn explorer_lists_read_invariants_only_in_layers_with_reads() {
        for layer in ModelLayer::ALL {
            let properties = layer.scope().browsable_model().properties();
            let lists = |invariant: Invariant| properties.iter().any(|property| property.name == invariant.title());
            assert!(lists(Invariant::OneLeader), "{layer}");
            let has_reads = [ModelLayer::Reads, ModelLayer::Messages].contains(&layer);
            assert_eq!(lists(Invariant::ReadIndexFresh), has_reads, "{layer}");
        }
    }

    #[test]
    fn page_starts_at_initial_state_of_trace() {
        let scope = ModelLayer::Members.scope();
        let trace = scope.follow(scope.initial_states()[1], [Event::Step(Step::Stand { node: 0 })]);
        assert_eq!(scope.page(3000, &trace), "http://127.0.0.1:3000/#/steps/1/0");
    }
}

//! The drawings of a run as SVG. The canvas and the timeline of a finding come from `tribunal-drawing`.

pub mod messages;
pub mod sequence;

pub use tribunal_drawing::{Canvas, STYLE, number, rows, scale, text_width, timeline};

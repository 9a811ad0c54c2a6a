//! The drawings of a run as SVG. The canvas and the timeline of a finding come from `tribunal-drawing`.

pub(crate) mod messages;
pub(crate) mod sequence;

pub(crate) use tribunal_drawing::{Canvas, STYLE};
pub(crate) use tribunal_drawing::{number, rows, scale, text_width, timeline};

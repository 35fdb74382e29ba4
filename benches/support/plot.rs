//! Line charts as SVG files.

use std::{error::Error, ops::Range, path::Path};

use plotters::{
    coord::{
        Shift,
        ranged1d::{DefaultFormatting, KeyPointHint},
    },
    prelude::*,
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The name of a line and its points.
pub type Line = (String, Vec<(f64, f64)>);

/// A colour, and whether the line is dashed. Dashes keep a line visible under one that overlaps it.
type Pen = (RGBColor, bool);

/// A line chart with a logarithmic x axis.
#[derive(Debug)]
pub struct Plot<'a> {
    pub title: &'a str,
    pub x: &'a str,
    pub y: &'a str,
    pub y_scale: Scale,
    pub lines: &'a [Line],
}

#[derive(Clone, Copy, Debug)]
pub enum Scale {
    /// A linear scale that starts at zero.
    Linear,
    Logarithmic,
}

impl<'a> Plot<'a> {
    /// Returns a plot of cumulative latency distributions, whose x axis is labelled `x`.
    pub fn distribution(title: &'a str, x: &'a str, lines: &'a [Line]) -> Self {
        Self { title, x, y: "Acquires completed (%)", y_scale: Scale::Linear, lines }
    }

    pub fn draw(&self, path: &Path) -> Result<()> {
        let points = || self.lines.iter().flat_map(|(_, line)| line);
        let x = Axis::new(Scale::Logarithmic, points().map(|point| point.0));
        let y = Axis::new(self.y_scale, points().map(|point| point.1));
        let image = SVGBackend::new(path, (880, 400)).into_drawing_area();
        // An opaque background keeps the plot legible on a dark page.
        image.fill(&WHITE)?;
        let body = image.margin(12, 8, 8, 0).titled(self.title, (FONT, 22))?;
        let (area, legend) = body.split_horizontally(620);
        let mut chart = ChartBuilder::on(&area)
            .margin_top(10)
            .margin_right(20)
            .x_label_area_size(48)
            .y_label_area_size(72)
            .build_cartesian_2d(x, y)?;
        chart
            .configure_mesh()
            .x_desc(self.x)
            .y_desc(self.y)
            .x_label_formatter(&f64::to_string)
            .y_label_formatter(&f64::to_string)
            .label_style((FONT, 16))
            .axis_desc_style((FONT, 17))
            .light_line_style(TRANSPARENT)
            .bold_line_style(BLACK.mix(0.12))
            .draw()?;
        let (mut ours, mut others) = (OURS.iter().cycle(), OTHERS.iter().cycle());
        for (row, (name, line)) in self.lines.iter().enumerate() {
            let is_ours = name.contains("quorlock") || name.contains("Locker");
            let pens = if is_ours { &mut ours } else { &mut others };
            let &(color, is_dashed) = pens.next().ok_or("no colours")?;
            let (points, style) = (line.iter().copied(), color.stroke_width(2));
            if is_dashed {
                chart.draw_series(DashedLineSeries::new(points, 7, 6, style))?;
            } else {
                chart.draw_series(LineSeries::new(points, style))?;
            }
            if line.len() <= MARKERS_MAX {
                chart.draw_series(line.iter().map(|at| Circle::new(*at, 3, color.filled())))?;
            }
            draw_legend_entry(&legend, row, name, (color, is_dashed))?;
        }
        Ok(image.present()?)
    }
}

fn draw_legend_entry(
    legend: &DrawingArea<SVGBackend<'_>, Shift>,
    row: usize,
    name: &str,
    (color, is_dashed): Pen,
) -> Result<()> {
    let top = 16 + 24 * row as i32;
    let segments: &[_] = if is_dashed { &[(0, 8), (14, 22)] } else { &[(0, 22)] };
    for &(from, to) in segments {
        legend.draw(&Rectangle::new([(from, top + 3), (to, top + 8)], color.filled()))?;
    }
    Ok(legend.draw(&Text::new(name, (30, top), (FONT, 17)))?)
}

/// An axis with round tick values. The logarithmic axis of plotters has ticks only at powers of ten,
/// which leaves a narrow range with one label or none.
struct Axis {
    scale: Scale,
    range: Range<f64>,
}

impl Axis {
    /// Returns an axis that covers `values` with a small margin.
    fn new(scale: Scale, values: impl Iterator<Item = f64>) -> Self {
        let bounds = values.filter(|value| *value > 0.0).map(|value| (value, value));
        let (low, high) = bounds.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))).unwrap_or((1.0, 1.0));
        let range = match scale {
            Scale::Linear => 0.0..high * 1.03,
            Scale::Logarithmic => low / 1.15..high * 1.15,
        };
        Self { scale, range }
    }

    /// Returns the first of several increasingly sparse sets of ticks that fits.
    fn ticks(&self) -> Vec<f64> {
        let multiples = |steps: &'static [f64]| {
            (-3..9).flat_map(move |power| steps.iter().map(move |step| round(*step, power)))
        };
        let mut candidates: Vec<Vec<f64>> = match self.scale {
            Scale::Linear => multiples(&[1.0, 2.0, 5.0])
                .map(|step| (0..=TICKS_MAX).map(|i| i as f64 * step).collect())
                .collect(),
            Scale::Logarithmic => {
                [&[1.0, 1.5, 2.0, 3.0, 5.0, 7.0][..], &[1.0, 2.0, 5.0], &[1.0, 3.0], &[1.0]]
                    .map(|steps| multiples(steps).collect())
                    .into()
            }
        };
        candidates.iter_mut().for_each(|ticks| ticks.retain(|tick| self.range.contains(tick)));
        candidates.into_iter().find(|ticks| ticks.len() <= TICKS_MAX).unwrap_or_default()
    }
}

/// Returns `step` × 10^`power`. Dividing for negative powers gives 0.3, not 0.30000000000000004.
fn round(step: f64, power: i32) -> f64 {
    if power < 0 { step / 10_f64.powi(-power) } else { step * 10_f64.powi(power) }
}

impl Ranged for Axis {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    fn map(&self, value: &f64, (from, to): (i32, i32)) -> i32 {
        let Range { start, end } = self.range;
        let share = match self.scale {
            Scale::Linear => value / end,
            Scale::Logarithmic => (value.max(start) / start).ln() / (end / start).ln(),
        };
        from + (share * f64::from(to - from)).round() as i32
    }

    fn key_points<Hint: KeyPointHint>(&self, _: Hint) -> Vec<f64> {
        self.ticks()
    }

    fn range(&self) -> Range<f64> {
        self.range.clone()
    }
}

const FONT: &str = "sans-serif";
/// The number of five-digit labels that fit on the x axis.
const TICKS_MAX: usize = 9;
/// Lines with more points than this are curves, and get no markers.
const MARKERS_MAX: usize = 10;
/// Shades of blue for quorlock's lines.
const OURS: [Pen; 4] = [
    (RGBColor(0, 90, 220), false),
    (RGBColor(86, 180, 233), false),
    (RGBColor(10, 25, 80), false),
    (RGBColor(140, 110, 240), false),
];
/// Colours for other lines, all dark enough for a white background.
const OTHERS: [Pen; 6] = [
    (RGBColor(213, 60, 0), false),
    (RGBColor(0, 158, 115), true),
    (RGBColor(230, 159, 0), false),
    (RGBColor(215, 100, 170), true),
    (RGBColor(130, 130, 130), false),
    (RGBColor(120, 70, 30), true),
];

//! Records a command's terminal output as an animated SVG:
//!
//!     cargo run --example record_svg -- docs/run.svg 80 30 '[y/N]' examples/picture.sh
//!
//! The README's animation is recorded this way. It starts at the first screen that has the given prompt, which it confirms.

use std::error::Error;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::process::Command;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use vt100::{Cell, Color, Parser, Screen};

const MIN_FRAME_DURATION: Duration = Duration::from_millis(900);
/// Of the first and the last frame.
const RESULT_DURATION: Duration = Duration::from_secs(5);
/// Cell size and margin, in pixels.
const CELL_WIDTH: f32 = 8.4;
const CELL_HEIGHT: f32 = 18.0;
const MARGIN: f32 = 14.0;
/// Distance from the bottom of a cell to the text baseline, in pixels.
const BASELINE_OFFSET: f32 = 5.0;

struct Frame {
    svg: String,
    seconds: f32,
}

struct PseudoTerminal {
    master: File,
    slave: File,
}

#[cfg(unix)]
fn open_terminal(columns: u16, rows: u16) -> Result<PseudoTerminal, Box<dyn Error>> {
    use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
    use rustix::termios::{Winsize, tcsetwinsize};
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;

    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY)?;
    grantpt(&master)?;
    unlockpt(&master)?;
    tcsetwinsize(&master, Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 })?;
    let name = ptsname(&master, Vec::new())?;
    let slave = File::options().read(true).write(true).open(OsStr::from_bytes(name.to_bytes()))?;
    Ok(PseudoTerminal { master: master.into(), slave })
}

#[cfg(not(unix))]
fn open_terminal(_: u16, _: u16) -> Result<PseudoTerminal, Box<dyn Error>> {
    Err("recording needs a Unix pseudo-terminal".into())
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let (Some(file), Some(columns), Some(rows), Some(prompt), Some(program)) =
        (args.next(), args.next(), args.next(), args.next(), args.next())
    else {
        return Err("usage: record_svg FILE COLUMNS ROWS PROMPT COMMAND…".into());
    };
    let (columns, rows) = (columns.parse()?, rows.parse()?);
    let PseudoTerminal { master: mut reader, slave } = open_terminal(columns, rows)?;
    let mut keyboard = reader.try_clone()?;
    let (sender, output) = channel();
    std::thread::spawn(move || {
        let mut bytes = [0; 4096];
        while let Ok(count @ 1..) = reader.read(&mut bytes) {
            if sender.send(bytes[..count].to_vec()).is_err() {
                break;
            }
        }
    });
    let mut child = Command::new(program)
        .args(args)
        .env("TERM", "xterm-256color")
        .env_remove("CI")
        .env_remove("NO_COLOR")
        .stdin(slave.try_clone()?)
        .stdout(slave.try_clone()?)
        .stderr(slave)
        .spawn()?;
    let scrollback_lines = 0;
    let terminal = Parser::new(rows.try_into()?, columns.try_into()?, scrollback_lines);
    let terminal = skip_until(&prompt, &output, terminal)?;
    keyboard.write_all(b"y\n")?;
    let frames = record(&output, terminal, || child.try_wait().is_ok_and(|status| status.is_some()));
    std::fs::write(file, animated_svg(&frames, columns, rows)?)?;
    Ok(())
}

fn skip_until(text: &str, output: &Receiver<Vec<u8>>, mut terminal: Parser) -> Result<Parser, String> {
    while !terminal.screen().contents().contains(text) {
        let bytes = output.recv().map_err(|_| format!("the command did not print {text:?}"))?;
        terminal.process(&bytes);
    }
    Ok(terminal)
}

/// Captures frames until the command has exited and its output is drained.
fn record(output: &Receiver<Vec<u8>>, mut terminal: Parser, mut has_exited: impl FnMut() -> bool) -> Vec<Frame> {
    let mut frames = vec![Frame { svg: render_screen(terminal.screen()), seconds: RESULT_DURATION.as_secs_f32() }];
    let mut captured_at = Instant::now();
    loop {
        let is_over = match output.recv_timeout(Duration::from_millis(100)) {
            Ok(bytes) => {
                terminal.process(&bytes);
                false
            }
            Err(RecvTimeoutError::Timeout) => has_exited(),
            Err(RecvTimeoutError::Disconnected) => true,
        };
        if !is_over && captured_at.elapsed() < MIN_FRAME_DURATION {
            continue;
        }
        let svg = render_screen(terminal.screen());
        if let Some(last) = frames.last_mut() {
            last.seconds += captured_at.elapsed().as_secs_f32();
        }
        if frames.last().is_none_or(|last| last.svg != svg) {
            frames.push(Frame { svg, seconds: 0.0 });
        }
        captured_at = Instant::now();
        if is_over {
            if let Some(last) = frames.last_mut() {
                last.seconds = RESULT_DURATION.as_secs_f32();
            }
            return frames;
        }
    }
}

fn animated_svg(frames: &[Frame], columns: u16, rows: u16) -> Result<String, std::fmt::Error> {
    let width = f32::from(columns) * CELL_WIDTH + 2.0 * MARGIN;
    let height = f32::from(rows) * CELL_HEIGHT + 2.0 * MARGIN;
    let total_seconds = frames.iter().map(|frame| frame.seconds).sum::<f32>();
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width:.0}\" viewBox=\"0 0 {width:.0} {height:.0}\" role=\"img\">\n<style>\n\
         text{{font:14px ui-monospace,SFMono-Regular,Menlo,Consolas,'DejaVu Sans Mono',monospace;white-space:pre}}\n\
         .f{{visibility:hidden;animation:{total_seconds:.1}s step-end infinite}}\n"
    );
    let (mut styles, mut groups, mut elapsed) = (String::new(), String::new(), 0.0);
    for (number, frame) in frames.iter().enumerate() {
        let (from, to) = (100.0 * elapsed / total_seconds, 100.0 * (elapsed + frame.seconds) / total_seconds);
        elapsed += frame.seconds;
        let is_last = number + 1 == frames.len();
        let hide_after = if is_last { String::new() } else { format!("{to:.2}%{{visibility:hidden}}") };
        let hide_before = if number == 0 { "" } else { "0%{visibility:hidden}" };
        writeln!(styles, "@keyframes k{number}{{{hide_before}{from:.2}%{{visibility:visible}}{hide_after}}}")?;
        writeln!(styles, "#f{number}{{animation-name:k{number}}}")?;
        writeln!(groups, "<g class=\"f\" id=\"f{number}\">{}</g>", frame.svg)?;
    }
    // Without animation, the first frame stays.
    writeln!(out, "{styles}#f0{{visibility:visible}}@media (prefers-reduced-motion:reduce){{.f{{animation:none}}}}")?;
    write!(out, "</style>\n<rect width=\"100%\" height=\"100%\" rx=\"8\" fill=\"#16181d\"/>\n{groups}</svg>\n")?;
    Ok(out)
}

/// Renders a screen as SVG, with one element per run of equally styled cells.
fn render_screen(screen: &Screen) -> String {
    let (rows, columns) = screen.size();
    let mut out = String::new();
    for row in 0..rows.get() {
        let mut column = 0;
        while column < columns.get() {
            let first_column = column;
            let attributes = style_attributes(screen.cell(row, column));
            let mut text = String::new();
            while column < columns.get() && style_attributes(screen.cell(row, column)) == attributes {
                let cell = screen.cell(row, column).map(Cell::contents).filter(|cell| !cell.is_empty());
                text.push_str(cell.unwrap_or(" "));
                column += 1;
            }
            if text.trim().is_empty() {
                continue;
            }
            let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            let x = MARGIN + f32::from(first_column) * CELL_WIDTH;
            let y = MARGIN + f32::from(row + 1) * CELL_HEIGHT - BASELINE_OFFSET;
            let length = f32::from(column - first_column) * CELL_WIDTH;
            let _ = write!(out, "<text x=\"{x:.1}\" y=\"{y:.0}\" textLength=\"{length:.1}\"{attributes}>{text}</text>");
        }
    }
    out
}

fn style_attributes(cell: Option<&Cell>) -> String {
    const COLORS: [&str; 16] = [
        "#5c6370", "#f07178", "#a5d66f", "#ffcb6b", "#82aaff", "#c792ea", "#6fd3e6", "#d7dae0", "#7f8693", "#ff8b92",
        "#c3e88d", "#ffe08a", "#9cc4ff", "#ddb0ff", "#9ae6f4", "#ffffff",
    ];
    let Some(cell) = cell else { return String::new() };
    let color = match cell.fgcolor() {
        Color::Idx(index) => COLORS.get(usize::from(index)).copied().unwrap_or("#d7dae0"),
        Color::Default | Color::Rgb(..) if cell.dim() => "#8b919c",
        Color::Default | Color::Rgb(..) => "#d7dae0",
    };
    let weight = if cell.bold() { " font-weight=\"bold\"" } else { "" };
    format!(" fill=\"{color}\"{weight}")
}

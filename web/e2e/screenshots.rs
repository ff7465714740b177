//! Makes the pictures for `cargo xtask web --screenshots`.

use crate::page::{self, Page};
use crate::states::{DARK, FORCED, WIDE, visit_every_state};
use crate::{Scenario, scenarios};
use raft_kv_launcher::{Cluster, WAIT_TIMEOUT, cli_command};
use std::fs::File;
use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

pub(crate) const TOOLS: &[Scenario] = scenarios![
    pictures_of_a_failover,
    pictures_of_learn_and_sandbox,
    pictures_of_the_cluster,
    pictures_of_every_state
];

const PHONE: (u32, u32) = (390, 844);

const ANIMATION_SIZE: (u32, u32) = (1100, 600);
const ANIMATION_FRAMES: usize = 170;
const FRAME_MS: u16 = 80;

fn readme_image(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/images").join(name)
}

/// Records an animation. The page's clock is replaced, so that frames are evenly spaced.
fn pictures_of_a_failover(page: &Page) {
    let browser = &page.browser;
    browser.hide_scrollbars(true);
    browser.set_viewport(ANIMATION_SIZE);
    let commands = "5000000-set-x-1~6400000-crashleader~9600000-set-x-2";
    page.open_at_step(&format!("/#sandbox/v1.seed=2.nodes=5.do={commands}"), 90);
    page.activate("#present");
    browser.script("window.clock = performance.now(); performance.now = () => clock; return ''");
    page.speed_up(3);
    page.activate("#play");
    let frames = (0..ANIMATION_FRAMES).map(|_| {
        browser.script(&format!("clock += {FRAME_MS}; return ''"));
        // The panels take turns, so all are current only after several frames.
        (0..4).for_each(|_| browser.wait_for_paint());
        browser.png()
    });
    write_animation(&readme_image("failover.png"), frames).expect("write the animation");
}

/// Writes RGB screenshots as an animated PNG. Unchanged pixels are transparent, to compress well.
fn write_animation(
    path: &Path,
    frames: impl ExactSizeIterator<Item = Vec<u8>>,
) -> std::io::Result<()> {
    let mut encoder = png::Encoder::new(File::create(path)?, ANIMATION_SIZE.0, ANIMATION_SIZE.1);
    encoder.set_color(png::ColorType::Rgba);
    encoder.set_filter(png::Filter::NoFilter);
    encoder.set_animated(frames.len() as u32, 0)?;
    encoder.set_frame_delay(FRAME_MS, 1_000)?;
    encoder.set_blend_op(png::BlendOp::Over)?;
    let mut writer = encoder.write_header()?;
    let mut previous = Vec::new();
    for frame in frames {
        let mut reader = png::Decoder::new(Cursor::new(frame)).read_info()?;
        let mut rgb = vec![0; reader.output_buffer_size().expect("the frame fits in memory")];
        assert_eq!(reader.next_frame(&mut rgb)?.color_type, png::ColorType::Rgb);
        let (mut rgba, mut old) = (vec![0; rgb.len() / 3 * 4], previous.chunks(3));
        for (pixel, out) in rgb.chunks(3).zip(rgba.chunks_mut(4)) {
            if old.next() != Some(pixel) {
                out.copy_from_slice(&[pixel[0], pixel[1], pixel[2], u8::MAX]);
            }
        }
        writer.write_image_data(&rgba)?;
        previous = rgb;
    }
    Ok(writer.finish()?)
}

fn pictures_of_learn_and_sandbox(page: &Page) {
    let browser = &page.browser;
    browser.hide_scrollbars(true);
    browser.set_viewport(WIDE);
    browser.emulate_media(&[("prefers-reduced-motion", "reduce")]);
    page.open("/#learn/log-replication/6");
    browser.screenshot(&readme_image("learn.png"));
    let commands = "5000000-set-x-1~7000000-split-4-5~7000000-set-x-2";
    page.open_at_step(&format!("/#sandbox/v1.seed=42.nodes=5.do={commands}"), 225);
    browser.screenshot(&readme_image("sandbox.png"));
}

/// Shows a cluster under load, some time after its leader was killed.
fn pictures_of_the_cluster(page: &Page) {
    let browser = &page.browser;
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    let load = ["bench", "put", "--clients", "8", "--seconds", "70"];
    let mut bench = cli_command()
        .envs(cluster.environment())
        .args(load)
        .stdout(Stdio::null())
        .spawn()
        .expect("start bench");
    // The charts need some history on both sides of the failover.
    sleep(Duration::from_secs(40));
    cluster.kill(leader);
    sleep(Duration::from_secs(20));
    browser.hide_scrollbars(true);
    browser.set_viewport(WIDE);
    browser.open(&format!("http://{}/", cluster.address(cluster.leader())));
    browser.wait_for_text("#last-incident", "paused", WAIT_TIMEOUT);
    browser.wait_for_text("body", "A sample of", WAIT_TIMEOUT);
    browser.screenshot(&readme_image("cluster.png"));
    browser.open("about:blank");
    browser.console();
    assert!(bench.wait().expect("bench ends").success());
}

/// Writes screenshots of every state into `target/pictures`: both themes at two sizes, and forced
/// colours.
fn pictures_of_every_state(page: &Page) {
    let (browser, directory) = (&page.browser, page::target_dir().join("pictures"));
    browser.hide_scrollbars(true);
    visit_every_state(page, &mut |name| {
        browser.emulate_media(FORCED);
        browser.screenshot(&directory.join(format!("{name}-forced.png")));
        for (theme, features) in [("dark", DARK), ("light", &[])] {
            browser.emulate_media(features);
            for (size, viewport) in [("phone", PHONE), ("wide", WIDE)] {
                browser.set_viewport(viewport);
                browser.screenshot(&directory.join(format!("{name}-{size}-{theme}.png")));
            }
        }
    });
}

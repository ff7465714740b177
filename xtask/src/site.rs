//! `cargo xtask site`: builds the documentation site with mdBook.
//!
//! The pages are written to be read in the repository too. They are therefore staged under the
//! paths that they have there, which keeps their relative links valid.

mod commands;

use crate::dist::{copy, copy_all, files, read, recreate, write};
use crate::project::Project;
use crate::run::{self, Result};
use crate::{tools, web};
use std::ffi::OsStr;
use std::path::{Component, Path, PathBuf};

pub(crate) const HELP: &str = "\
usage: cargo xtask site [--no-build]

Builds the documentation into target/site: the pages that docs/SUMMARY.md lists,
the help of every command, a search index and the playground. Fails on a link to a
missing page, anchor or file of the repository. Open index.html there.

--no-build takes the binaries in target/debug and the page in web/dist as they
are. mdbook and lychee are taken from PATH, or installed with micromamba.
";

const SUMMARY: &str = "docs/SUMMARY.md";

pub(crate) fn run(arguments: &[&str]) -> Result {
    match arguments {
        [] => web::build(web::Profile::Dist)
            .and_then(|()| run::run(&mut crate::shared_build::binaries()))?,
        ["--no-build"] => {}
        other => return Err(run::bad_arguments(other)),
    }
    let target = run::target_dir()?;
    let (book, site, project) = (target.join("book"), target.join("site"), Project::read()?);
    recreate(&book)?;
    copy_all(Path::new("docs/site"), &book)?;
    stage(&book.join("src"), &project)?;
    let mut mdbook = tools::mdbook()?;
    if let Some(repository) = &project.repository {
        mdbook.env("MDBOOK_OUTPUT__HTML__GIT_REPOSITORY_URL", repository);
    }
    run::run(mdbook.arg("build").arg(&book))?;

    let mut pages = files(&site)?;
    pages.retain(|file| file.extension() == Some(OsStr::new("html")));
    // The playground's own links are routes, not anchors, so they are not checked.
    copy(&Path::new(web::DIST).join(web::SINGLE_FILE), &site.join("playground.html"))?;
    let options = ["--offline", "--include-fragments", "--no-progress"];
    run::run(tools::lychee()?.args(options).args(pages))?;
    println!("The site is in {}.", site.display());
    Ok(())
}

/// Writes mdBook's sources to `dir`.
fn stage(dir: &Path, project: &Project) -> Result {
    let mut pages = Vec::new();
    let summary = map_links(&read(Path::new(SUMMARY))?, |label, link| {
        let page = resolve(Path::new(SUMMARY), link);
        pages.push(page.clone());
        Ok(format!("[{label}]({})", staged(&page).display()))
    })?;
    let is_unlisted = |file: &PathBuf| staged(file) == *file && !pages.contains(file);
    let mut unlisted = files(Path::new("docs"))?.into_iter().filter(is_unlisted);
    if let Some(file) = unlisted.find(|file| file != Path::new(SUMMARY)) {
        return Err(format!("list {} in {SUMMARY}", file.display()));
    }
    write(&dir.join("SUMMARY.md"), &summary)?;
    for page in &pages {
        let (name, text) = (page.display().to_string(), read(page)?);
        let mut text = match page.extension().and_then(OsStr::to_str).unwrap_or_default() {
            "md" => map_links(&text, |label, link| site_link(page, label, link, &pages, project))?,
            language => {
                let title = page.file_name().unwrap_or_default().display();
                format!("# {title}\n\nThis is `{name}`.\n\n```{language}\n{text}```\n")
            }
        };
        match (name.as_str(), &project.security_contact) {
            ("docs/reference/commands.md", _) => text += &commands::reference()?,
            ("SECURITY.md", Some(contact)) => text += &format!("\n**Contact:** {contact}\n"),
            _ => {}
        }
        // A page hides what makes sense only on the site in such a comment.
        let text = text.replace("<!-- site\n", "").replace("\nsite -->", "");
        write(&dir.join(staged(page)), &text)?;
    }
    copy_all(Path::new("docs/images"), &dir.join("docs/images"))
}

/// A link of `page` as the site needs it. One to a file that is not on the site leads to the
/// repository, or becomes plain text while that has no address.
fn site_link(
    page: &Path,
    label: &str,
    link: &str,
    pages: &[PathBuf],
    project: &Project,
) -> Result<String> {
    let (path, anchor) = link.split_at(link.find('#').unwrap_or(link.len()));
    let file = resolve(page, path);
    if path.is_empty() || path.contains(':') || file.starts_with("docs/images") {
        Ok(format!("[{label}]({link})"))
    } else if pages.contains(&file) {
        Ok(format!("[{label}]({}{anchor})", staged(Path::new(path)).display()))
    } else if !file.exists() {
        Err(format!("{} links to {}, which does not exist", page.display(), file.display()))
    } else if let Some(repository) = &project.repository {
        Ok(format!("[{label}]({repository}/blob/HEAD/{}{anchor})", file.display()))
    } else {
        Ok(label.to_owned())
    }
}

/// The path of the Markdown file that shows `page`, which may be source code.
fn staged(page: &Path) -> PathBuf {
    let is_markdown = page.extension() == Some(OsStr::new("md"));
    if is_markdown { page.to_owned() } else { page.with_added_extension("md") }
}

/// The file that a relative link in `page` names.
fn resolve(page: &Path, link: &str) -> PathBuf {
    let mut file = page.with_file_name("");
    for part in Path::new(link).components() {
        if part != Component::ParentDir || !file.pop() {
            file.push(part);
        }
    }
    file
}

/// Replaces each `[label](link)`. A link around an image stays as it is.
fn map_links(text: &str, mut map: impl FnMut(&str, &str) -> Result<String>) -> Result<String> {
    let (mut done, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("](")
        && let Some((link, after)) = after.split_once(')')
    {
        done += &match before.rsplit_once('[') {
            Some((before, label)) => format!("{before}{}", map(label, link)?),
            None => format!("{before}]({link})"),
        };
        rest = after;
    }
    Ok(done + rest)
}

"""Reads the `console` blocks of a page, and compares commands with the output that it shows."""
import collections, re, subprocess, time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
WAIT_SECONDS = 60
# `host` is the name in a prompt such as `db1#`, and None for `$`.
Command = collections.namedtuple("Command", "place host text shown")
Block = collections.namedtuple("Block", "heading language text commands")


def blocks(page):
    """Returns the fenced blocks of a page."""
    text, heading, found = (ROOT / page).read_text(encoding="utf-8"), None, []
    for match in re.finditer(r"^#+ ([^\n]*)|```(\w*)\n(.*?)```", text, re.M | re.S):
        if match[1]:
            heading = match[1]
            continue
        place = "{}:{}".format(page, text.count("\n", 0, match.start()) + 1)
        commands = []
        lines = iter(match[3].replace("\\\n", "").splitlines() if match[2] == "console" else [])
        for line in lines:
            if prompt := re.match(r"(?:\$|(\w+)#) (.*)", line):
                script = [prompt[2]]
                if heredoc := re.search(r"<<'(\w+)'$", line):
                    script += [*iter(lines.__next__, heredoc[1]), heredoc[1]]
                commands.append(Command(place, prompt[1], "\n".join(script), []))
            else:
                commands[-1].shown.append(line)
        found.append(Block(heading, match[2], match[3], commands))
    return found


def bash(script, **options):
    """Returns the exit code and the output, with standard error as a terminal would show it."""
    done = subprocess.run(["bash", "-c", script], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, encoding="utf-8", timeout=WAIT_SECONDS,
                          **options)
    return done.returncode, done.stdout


def normalized(lines, varying):
    """Drops blank lines and the width of columns, and masks the matches of `varying`."""
    return [" ".join(re.sub(varying, "?", line).split()) for line in lines if line.strip()]


def check(command, execute, agrees):
    """Runs a command, again and again if its comment tells the reader to repeat it.

    It must fail exactly if the page shows an error, and `agrees(shown, printed)` must hold.
    """
    deadline = time.monotonic() + WAIT_SECONDS
    must_fail = any(line.startswith(("error", "FAIL")) for line in command.shown)
    while True:
        code, printed = execute()
        if bool(code) == must_fail and agrees(command.shown, printed.splitlines()):
            return
        assert "# repeat" in command.text and time.monotonic() < deadline, "\n".join([
            f"{command.place}: `{command.text}` exited with {code}, and printed:", printed,
            "The page shows:", *command.shown])
        time.sleep(0.2)

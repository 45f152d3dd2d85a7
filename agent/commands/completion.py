"""``gossip completion``: generate tab completion scripts.

A script contains every command and flag, so the shell never runs ``gossip`` to complete a word.
"""

lazy from collections.abc import Callable, Iterable

from agent.commands.support.base import FORMAT, Command, command_of
from agent.flags import UsageError
lazy from agent.commands import COMMANDS
lazy from agent.commands.support.base import Context
lazy from agent.flags import Flag

__all__ = ["COMMAND"]


def run(context: Context) -> int:
    """Print the script for one shell."""
    if len(context.args) != 1 or context.args[0] not in _SHELLS:
        raise UsageError([f"expects one of {', '.join(_SHELLS)}"])
    (shell,) = context.args
    commands = [(name, text, command_of(name)) for name, text in COMMANDS.items()]
    script = _SHELLS[shell](commands)
    if context.json:
        context.print_json({"Shell": shell, "Script": script})
    else:
        context.print(script)
    return 0


def _shown(flags: Iterable[Flag]) -> list[Flag]:
    return sorted((flag for flag in flags if not flag.hidden), key=lambda flag: flag.name)


def _summary(flag: Flag) -> str:
    """Return the first sentence of a flag's help."""
    return flag.text.partition(". ")[0].removesuffix(".")


def _quoted(text: str) -> str:
    """Quote a word for bash, zsh or fish. The text must not contain a backslash."""
    return "'" + text.replace("'", "'\\''") + "'"


def _bash(commands: list[tuple[str, str, Command]]) -> str:
    cases = "\n".join(
        f"        {name}{'|-*' if name == 'agent' else ''})\n"
        f"            words={_quoted(' '.join(command.words))}\n"
        f"            flags={_quoted(' '.join(_bash_flag(flag) for flag in _shown(command.flags)))};;"
        for name, _, command in commands
    )
    names = _quoted(" ".join(name for name, _, _ in commands))
    return f"""\
# Completion of gossip for bash: source <(gossip completion bash)
_gossip() {{
    local current=${{COMP_WORDS[COMP_CWORD]}} words= flags=
    case ${{COMP_WORDS[1]}} in
{cases}
    esac
    if (( COMP_CWORD == 1 )) && [[ $current != -* ]]; then
        words={names}
    fi
    [[ $current == -* ]] && words=$flags
    COMPREPLY=($(compgen -W "$words" -- "$current"))
    if [[ ${{COMPREPLY[0]-}} == *= ]]; then
        compopt -o nospace
    fi
}}
complete -o default -F _gossip gossip"""


def _bash_flag(flag: Flag) -> str:
    return f"-{flag.name}=" if flag.value else f"-{flag.name}"


def _zsh(commands: list[tuple[str, str, Command]]) -> str:
    names = "\n".join(f"            {_quoted(f'{name}:{text}')}" for name, text, _ in commands)
    cases = []
    for name, _, command in commands:
        lines = [_zsh_flag(flag) for flag in _shown(command.flags)]
        if command.words:
            lines.append(_quoted(f"1:what:({' '.join(command.words)})"))
        lines.append(_quoted("*:file:_files"))
        pattern = f"{name}|-*" if name == "agent" else name
        joined = " \\\n                ".join(lines)
        cases.append(f"        {pattern})\n            _arguments \\\n                {joined};;")
    return f"""\
#compdef gossip
# Completion of gossip for zsh: source <(gossip completion zsh), after compinit
_gossip() {{
    if (( CURRENT == 2 )) && [[ $words[2] != -* ]]; then
        local -a commands=(
{names}
        )
        _describe command commands
        return
    fi
    local command=$words[2]
    if [[ $command != -* ]]; then
        shift words
        (( CURRENT-- ))
    fi
    case $command in
{chr(10).join(cases)}
    esac
}}
if [[ $funcstack[1] == _gossip ]]; then
    _gossip "$@"
else
    compdef _gossip gossip
fi"""


def _zsh_flag(flag: Flag) -> str:
    text = _summary(flag)
    for character in "[]:":
        text = text.replace(character, f"\\{character}")
    often = "*" if flag.many else ""
    if not flag.value:
        return _quoted(f"{often}-{flag.name}[{text}]")
    value = flag.value.replace(":", "\\:")
    action = "_files" if flag.value == "path" else ""
    return _quoted(f"{often}-{flag.name}=[{text}]:{value}:{action}")


_FISH = """\
# Completion of gossip for fish: gossip completion fish | source
function __gossip_in --description 'Whether a word of this command is completed, the nth after its name'
    set -l words (commandline -opc)
    test (count $words) -gt 1; or return 1
    if set -q argv[2]; and test (count $words) -ne (math $argv[2] + 1)
        return 1
    end
    test $words[2] = $argv[1]; or begin
        test $argv[1] = agent; and string match -q -- '-*' $words[2]
    end
end"""


def _fish(commands: list[tuple[str, str, Command]]) -> str:
    lines = [_FISH]
    for name, text, command in commands:
        first = "'test (count (commandline -opc)) -eq 1'"
        lines.append(f"complete -c gossip -f -n {first} -a {name} -d {_quoted(text)}")
        if command.words:
            words = _quoted(" ".join(command.words))
            lines.append(f"complete -c gossip -f -n '__gossip_in {name} 1' -a {words}")
        for flag in _shown(command.flags):
            takes = ("-r -F " if flag.value == "path" else "-x ") if flag.value else ""
            lines.append(
                f"complete -c gossip -n '__gossip_in {name}' -o {flag.name} "
                f"{takes}-d {_quoted(_summary(flag))}"
            )
    return "\n".join(lines)


_SHELLS: dict[str, Callable[[list[tuple[str, str, Command]]], str]] = {
    "bash": _bash,
    "zsh": _zsh,
    "fish": _fish,
}

COMMAND = Command(
    "completion",
    "bash|zsh|fish",
    "Prints a shell script for tab completion of commands and flags. The script covers this "
    "version only: load it at shell startup, or regenerate it after an update.",
    flags=(FORMAT,),
    words=tuple(_SHELLS),
    examples=(
        (
            "source <(gossip completion bash)",
            "Enable it in bash; add this to ~/.bashrc to keep it.",
        ),
        ("source <(gossip completion zsh)", "The same in ~/.zshrc, after compinit."),
        (
            "gossip completion fish >~/.config/fish/completions/gossip.fish",
            "Install it for fish.",
        ),
    ),
    run=run,
)

/** The shell scripts that get completions from `shoal __complete`. Pure data. */

export const shells = ['bash', 'zsh', 'fish'] as const;
export type Shell = (typeof shells)[number];

/** The completion script for each shell, with the command that loads it into a running shell. */
export const scripts: Readonly<Record<Shell, string>> = {
  bash: `# Completion of shoal for bash: source <(shoal completion bash)
_shoal() {
  local line=\${COMP_LINE:0:COMP_POINT} words=() word
  # Bash also splits words at : and =. Parts without a space between them are joined again.
  for word in "\${COMP_WORDS[@]:0:COMP_CWORD+1}"; do
    if [[ \${#words[@]} = 0 || $line = [[:space:]]* ]]; then words+=("$word"); else words[\${#words[@]}-1]+=$word; fi
    line=\${line#*"$word"}
  done
  COMPREPLY=()
  while IFS= read -r word; do
    if [[ $word = "\${words[\${#words[@]}-1]}"* ]]; then COMPREPLY+=("$word"); fi
  done < <(shoal __complete -- "\${words[@]:1}" 2>/dev/null)
}
complete -o default -F _shoal shoal
`,
  zsh: `#compdef shoal
# Completion of shoal for zsh: source <(shoal completion zsh)
_shoal() {
  local -a found
  found=(\${(f)"$(shoal __complete -- "\${(@)words[2,CURRENT]}" 2>/dev/null)"})
  if (( \${#found} )); then compadd -a found; else _files; fi
}
if [ "$funcstack[1]" = _shoal ]; then _shoal "$@"; else compdef _shoal shoal; fi
`,
  fish: `# Completion of shoal for fish: shoal completion fish | source
function __shoal_complete
  set -l words (commandline -opc) (commandline -ct)
  shoal __complete -- $words[2..-1] 2>/dev/null | string match '*'
  or __fish_complete_path $words[-1]
end
complete -c shoal -f -a '(__shoal_complete)'
`,
};

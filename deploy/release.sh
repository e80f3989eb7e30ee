#!/usr/bin/env bash
# Checks, builds and tags a release, and prints the commands that publish it. CONTRIBUTING.md has the steps before and after it.
#   npm run release              runs the steps that are due, stops at the first failure, and finally tags the commit
#   npm run release -- STEP…     runs these steps, also if they have passed, and tags nothing
#   npm run release -- --list    shows whether each step is due, and its last pass
set -euo pipefail
cd "$(dirname "$0")/.."
version=$(node -p 'require("./package.json").version')
commit=$(git rev-parse HEAD)
folder=$(git rev-parse --absolute-git-dir)/shoal-release
record=$folder/record packages=$folder/packages
campaigns=$(node dist/test/run.js --campaigns --list)
benchmarks=$(node dist/test/bench/bench.js --list)

declare -A commands
step() { steps+=("$1"); commands[$1]=${*:2}; }
step ci .ci/run
step simulate npm run simulate -- --seeds 1000
step what-if npm run simulate -- --what-if --seeds 2000
step replicated npm run simulate -- --replicated --seeds 1000
step mutants npm run mutants
step faults npm run faults -- --minutes 30
step operator npm run operator -- --steps 300
step compare-compose npm run compare-compose -- --sequences 200 --continue
step flags npm run flags
for name in $campaigns; do step "$name" npm test -- lab --all "--only=$name.test"; done
for name in $benchmarks; do step "bench/$name" npm run bench -- "$name"; done
step packages build_packages
step installation install_packages

# The packages' files get the time of CHANGELOG.md. With the commit's time, each build of a commit has the same bytes.
fresh_build() { rm -rf dist/packages && touch -d "@$(git log -1 --format=%ct)" CHANGELOG.md && ARCHITECTURES=amd64,arm64 "$@"; }
build_packages() {
  rm -rf "$packages" && mkdir "$packages" && fresh_build npm run package && cp dist/packages/*.{tgz,deb} "$packages" &&
    (cd "$packages" && sha256sum -- *.tgz *.deb | tee SHA256SUMS)
}
# These tests build the packages that they install. The checksums prove that those are the release's files.
install_packages() { fresh_build npm test -- lab --only=lab/packages/ && (cd dist/packages && sha256sum --check "$packages/SHA256SUMS"); }

fail() { echo "release: $*" >&2; exit 1; }
is_unchanged() { [[ -z $(git status --porcelain) && $(git rev-parse HEAD) == "$commit" ]]; }
last_line() { grep -sE "^($1) $2 " "$record" | tail -1 || true; } # RESULT STEP COMMIT DATE DURATION
# The long steps count at any commit since the last release, so that a fix doesn't repeat them all. A later failure cancels a pass.
has_passed() {
  local result at
  read -r result _ at _ <<<"$(last_line 'passed|failed' "$1")"
  [[ $result == passed ]] || return
  case $1 in ci | packages | installation) [[ $commit == "$at"* ]] ;; *) grep -q "^$at" <<<"$(git rev-list HEAD --not --tags='v[0-9]*')" ;; esac
}
row() { printf '%-32s %-6s %s\n' "$1" "$(has_passed "$1" && echo passed || echo due)" "$(last_line passed "$1" | cut -d' ' -f3-)"; }
list() { for name in "${steps[@]}"; do row "$name"; done; }
run() {
  local result=passed began=$SECONDS date log
  date=$(date -u +%FT%TZ) log=$folder/logs/${1//\//-}.$date.log
  echo "== $1: ${commands[$1]}"
  ${commands[$1]} 2>&1 | tee "$log" || result=failed
  is_unchanged || fail "the commit or its files changed during $1, so that run doesn't count: see git status"
  echo "$result $1 ${commit:0:12} $date $((SECONDS - began))s" >>"$record"
  [[ $result == passed ]] || fail "$1 failed: see $log. Run the release again to continue."
}

if [[ $* == --list ]]; then list; exit; fi
if [[ $* == --help ]]; then sed -n '2,5s/^# //p' deploy/release.sh; exit; fi
for name; do [[ ${commands[$name]:-} ]] || fail "$name is not a step: see npm run release -- --list"; done
is_unchanged || fail 'commit or remove the changes that git status shows'
[[ -d $(node -p 'require("./dist/test/corpus.js").corpus') ]] || fail 'the corpus is missing: see "Test data from other projects" in docs/testing.md'
export CI=true # With CI, a skipped test fails its step.
mkdir -p "$folder/logs"
if (($# > 0)); then for name; do run "$name"; done; exit; fi

[[ -z $(git tag --list "v$version") ]] || fail "v$version is already tagged: raise the version in package.json"
grep -qxF "## $version" CHANGELOG.md || fail "CHANGELOG.md has no heading \"## $version\": write that section, or remove \"(unreleased)\""
for name in "${steps[@]}"; do has_passed "$name" || run "$name"; done
(cd "$packages" && sha256sum --check --quiet SHA256SUMS) || fail 'the packages are missing or have changed: run npm run release -- packages'
list
git tag --annotate "v$version" --message "Shoal $version" --message "$(list)" --message "$(<"$packages/SHA256SUMS")" "$commit"
printf '\nTagged v%s. To publish it:\n  git push origin HEAD v%s\n  npm publish --access public %q\n' "$version" "$version" "$packages"/*.tgz
echo "Then upload the .deb files and SHA256SUMS from $packages to the place that CONTRIBUTING.md names."

#!/usr/bin/env bash
# Checks, builds and tags a release, and prints the commands that publish it. CONTRIBUTING.md has the steps before and after it.
set -euo pipefail
cd "$(dirname "$0")/.."
version=$(node -p 'require("./package.json").version')
commit=$(git rev-parse HEAD)
packages=$(git rev-parse --absolute-git-dir)/shoal-release/packages

# The packages' files get the time of CHANGELOG.md. With the commit's time, each build of a commit has the same bytes.
fresh_build() { rm -rf dist/packages && touch -d "@$(git log -1 --format=%ct)" CHANGELOG.md && ARCHITECTURES=amd64,arm64 "$@"; }
build_packages() {
  rm -rf "$packages" && mkdir -p "$packages" && fresh_build npm run package && cp dist/packages/*.{tgz,deb} "$packages" &&
    (cd "$packages" && sha256sum -- *.tgz *.deb | tee SHA256SUMS)
}
# These tests build the packages that they install. The checksums prove that those are the release's files.
install_packages() { fresh_build npm test -- lab --only=lab/packages/ && (cd dist/packages && sha256sum --check "$packages/SHA256SUMS"); }

fail() { echo "release: $*" >&2; exit 1; }
is_unchanged() { [[ -z $(git status --porcelain) && $(git rev-parse HEAD) == "$commit" ]]; }

(($# == 0)) || fail 'this command takes no arguments: see "Making a release" in CONTRIBUTING.md'
is_unchanged || fail 'commit or remove the changes that git status shows'
[[ -d $(node -p 'require("./dist/test/corpus.js").corpus') ]] || fail 'the corpus is missing: see "Test data from other projects" in docs/contributing/testing.md'
[[ -z $(git tag --list "v$version") ]] || fail "v$version is already tagged: raise the version in package.json"
grep -qxF "## $version" CHANGELOG.md || fail "CHANGELOG.md has no heading \"## $version\": write that section, or remove \"(unreleased)\""
due=$(node dist/test/verify.js --list)
if [[ -n $due ]]; then
  echo "$due" >&2
  fail 'the checks above have no pass with the present files. Run "npm run verify -- --ci" and "npm run verify", and commit test/verify/passes.txt'
fi

export CI=true         # With CI, a skipped test fails its step.
export CI_MINUTES=1440 # With a day's time, CI leaves out no extra file.
for step in build_packages install_packages .ci/run; do
  echo "== $step"
  $step || fail "$step failed"
  is_unchanged || fail "the commit or its files changed during $step: see git status"
done
(cd "$packages" && sha256sum --check --quiet SHA256SUMS) || fail 'the packages are missing or have changed'
git tag --annotate "v$version" --message "Shoal $version" --message "$(<"$packages/SHA256SUMS")" "$commit"
printf '\nTagged v%s. To publish it:\n  git push origin HEAD v%s\n  npm publish --access public %q\n' "$version" "$version" "$packages"/*.tgz
echo "Then upload the .deb files and SHA256SUMS from $packages to the place that CONTRIBUTING.md names."

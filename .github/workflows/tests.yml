# This workflow has not run yet: see docs/contributing/testing.md#github-actions.
name: tests

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  quick:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: npm run test:quick

  slow:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        command:
          - CI_MINUTES=350 .ci/run
          - npm test -- --campaigns
          - npm run verify -- campaign/simulate campaign/what-if campaign/replicated campaign/properties
    runs-on: ubuntu-latest
    # The lab needs root on Debian 12, and its engines can't keep their layers on the container's overlay file system.
    container:
      image: node:26-bookworm
      options: --privileged --init --cgroupns=host
      volumes: [/var/lib, /var/cache/shoal-lab, /tmp]
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier releases.
          fetch-depth: 0
      - run: git config --system --add safe.directory '*'
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: /var/cache/shoal-lab/kernel
          key: kernel-${{ strategy.job-index }}-${{ hashFiles('test/lab/power/build-kernel.sh', 'test/lab/power/kernel.config') }}
      - run: ${{ matrix.command }}

name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  part:
    name: ${{ matrix.part }}
    runs-on: ubuntu-latest
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        part:
          - lint
          - types
          - site
          - package
          - quick
          - slow
          - postgres
          - mongodb
          - real-time
          - chaos
          - mongodb-chaos
          - postgres-15
          - mongodb-7
          - browser
          - promtool
          - pgbouncer
          - brokers
    # .ci/run installs PostgreSQL 15, PgBouncer, the brokers and Chromium from Debian 12, so it runs in that image.
    container:
      image: node:26-bookworm
      # The tests kill processes, which an init process must reap. Chromium and PostgreSQL need shared memory.
      options: --init --shm-size=1g
    steps:
      - uses: actions/checkout@v4
        with:
          # The compatibility tests take earlier releases from the git history.
          fetch-depth: 0
          persist-credentials: false
      # The checkout belongs to the runner's user, but the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # .ci/run installs MongoDB from conda-forge, because Debian has no package of it.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run ${{ matrix.part }}

  # A branch protection rule can require this one job instead of every part.
  all-checks:
    name: All checks
    needs: part
    if: always()
    runs-on: ubuntu-latest
    timeout-minutes: 5
    steps:
      - run: test '${{ needs.part.result }}' = success

  # The parts run as root in a container. This job runs the README's commands as an ordinary user.
  ordinary-user:
    name: Tests as an ordinary user
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
          cache: npm
      - run: npm ci
      - run: npm test
      - run: npm run test:postgres

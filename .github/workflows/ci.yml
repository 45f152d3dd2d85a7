name: CI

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
  test:
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        # The first four are all that .ci/run does. The others run nightly and on request.
        part: [quick, simulations, outside, rest, searches gossip, searches agent, searches rest]
        commit:
          - ${{ github.event_name == 'push' || github.event_name == 'pull_request' }}
        exclude:
          - { commit: true, part: searches gossip }
          - { commit: true, part: searches agent }
          - { commit: true, part: searches rest }
    runs-on: ubuntu-latest
    timeout-minutes: ${{ github.event_name == 'schedule' && 300 || 60 }}
    container:
      image: debian:12
      # Tests make network and mount namespaces. --init reaps the orphans of killed agents.
      # With room in /dev/shm, .ci/run keeps the tests' files there.
      options: --privileged --init --tmpfs /dev/shm:exec,size=8g
    env:
      EFFORT: ${{ github.event_name == 'schedule' && 'T2' || 'T1' }}
      # The longer runs of T2 exceed the timeout of a test.
      PYTEST: ${{ github.event_name == 'schedule' && '--timeout=0' || '' }}
      LANG: C.UTF-8
    steps:
      - name: Install what a plain Debian lacks
        run: |
          apt-get update
          apt-get install -y --no-install-recommends \
            bzip2 ca-certificates curl git iproute2 make openssl procps systemd
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          fetch-depth: 0 # tests unpack an earlier release
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v3 # for the next step, and for Nomad
        with:
          init-shell: none
      - name: Install Python and Node.js, which are too old in Debian
        # Outside root's home, because the quick tier runs as nobody.
        run: |
          micromamba create --yes --quiet --prefix /opt/languages --channel conda-forge python=3.15 nodejs=26
          for program in python3 python3.15 node npm; do
            ln -s "/opt/languages/bin/$program" /usr/local/bin/
          done
      - name: Give the night its own seeds
        if: github.event_name == 'schedule'
        run: echo "SEED_SHIFT=$(date -u +%Y%m%d)" >>"$GITHUB_ENV"
      - run: .ci/run ${{ matrix.part }}

name: Install everything
description: >
  Installs the databases and tools that the long tests need, and makes an unexpected skip fail the
  job. The job must run as root in a privileged Debian container.
runs:
  using: composite
  steps:
    # For the examples in JavaScript and Go, and for json-server. The image has neither.
    - uses: actions/setup-node@v6
      with: {node-version: "22"}
    - uses: actions/setup-go@v6
      with: {go-version: stable, cache: false}
    # .ci/install uses it to install Compose and MongoDB.
    - uses: mamba-org/setup-micromamba@v3
      with: {micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none}
    - name: Trust the checkout, which belongs to the runner's user
      shell: bash
      run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
    - name: Allow unprivileged user namespaces
      shell: bash
      run: sysctl --ignore --write kernel.apparmor_restrict_unprivileged_userns=0
    - shell: bash
      run: |
        .ci/install
        WEAKLINK_NATIVE=must make .venv/ready-dev
        echo "PYTEST_FLAGS=$PYTEST_FLAGS --allowed-skips=.ci/allowed-skips --durations=20" >>"$GITHUB_ENV"

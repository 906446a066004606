name: setup
description: Prepares a runner with what scripts/prerequisites.sh does not install.

inputs:
  cache:
    description: Whether to restore the compiled dependencies that the workflow `ci` has saved.
    default: "true"

outputs:
  cache-paths:
    description: The folders of the cache.
    value: ${{ steps.cache.outputs.paths }}
  cache-prefix:
    description: The key of the cache, without the status of the job that saves it.
    value: ${{ steps.cache.outputs.prefix }}
  cache-hit:
    description: Whether the cache of a successful job was restored.
    value: ${{ steps.restore.outputs.cache-hit }}

runs:
  using: composite
  steps:
    - name: Free disk space
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/{dotnet,swift} /opt/hostedtoolcache/CodeQL
    - name: Configure the kernel
      shell: bash
      run: |
        # Five machines of kind need more inotify instances than Ubuntu allows.
        sudo sysctl fs.inotify.max_user_instances=1024 fs.inotify.max_user_watches=524288
        # buildah runs images in user namespaces.
        sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
        # Docker's policy would drop the packets between the network namespaces of tests.
        sudo iptables --policy FORWARD ACCEPT
    - name: Install the Rust version of Cargo.toml
      shell: bash
      run: |
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
        rustup default "$version"
        echo CARGO_INCREMENTAL=0 >>"$GITHUB_ENV"
    - uses: actions/setup-node@v5
      with:
        node-version: 26
        package-manager-cache: false
    # With the newest patch release, because govulncheck also checks the standard library.
    - uses: actions/setup-go@v6
      with:
        go-version: "1.27"
        check-latest: true
        cache: false
    - uses: actions/setup-python@v6
      with:
        python-version: "3.15"
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - name: Install Maven
      shell: bash
      env:
        VERSION: 3.10.3
      run: |
        mvn --batch-mode --quiet dependency:unpack -DoutputDirectory="$RUNNER_TEMP" \
          -DmarkersDirectory="$RUNNER_TEMP" -Dartifact="org.apache.maven:apache-maven:$VERSION:tar.gz:bin"
        echo "$RUNNER_TEMP/apache-maven-$VERSION/bin" >>"$GITHUB_PATH"
    - name: Install kind
      shell: bash
      run: go install sigs.k8s.io/kind@v0.31.0
    - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      with:
        init-shell: none
        generate-run-shell: false
    - name: Name the cache
      id: cache
      shell: bash
      env:
        HASH: ${{ hashFiles('Cargo.lock', 'Cargo.toml', '.cargo/*', 'scripts/prebuilt.sh') }}
      run: |
        {
          echo "prefix=$RUNNER_ARCH-$(rustc --version | cut -d ' ' -f 2)-$HASH-"
          printf '%s\n' 'paths<<END' ~/.cargo/registry ~/.cache/trilith/{build,kube,rocksdb,tools} END
        } >>"$GITHUB_OUTPUT"
    # A cache never changes. That of a failed job may be incomplete, so it has another key.
    - uses: actions/cache/restore@v5
      id: restore
      if: inputs.cache == 'true'
      with:
        path: ${{ steps.cache.outputs.paths }}
        key: ${{ steps.cache.outputs.prefix }}success
        restore-keys: ${{ steps.cache.outputs.prefix }}

# Publishes a release for a tag vX.Y.Z: see "Make a release" in CONTRIBUTING.md. Only the job `build` runs
# the code of dependencies, and it can write nothing. It uses no cache that another workflow could fill.
name: release

on:
  push:
    tags: ["v*"]

permissions: {}

concurrency:
  group: release

defaults:
  run:
    shell: bash

env:
  RUSTUP_TOOLCHAIN: "1.95"

jobs:
  build:
    # The programs need at least the C library of this system.
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    permissions:
      contents: read
    outputs:
      registry: ${{ steps.names.outputs.registry }}
      version: ${{ steps.names.outputs.version }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check the version and the registry
        id: names
        env:
          HOST: ${{ vars.CONTAINER_REGISTRY }}
        run: |
          version=$(scripts/version.sh "$GITHUB_REF_NAME")
          registry=${HOST:?set the variable CONTAINER_REGISTRY}/${GITHUB_REPOSITORY_OWNER,,}
          printf '%s\n' "version=$version" "registry=$registry" >>"$GITHUB_OUTPUT"
      - uses: actions/setup-node@v5
        with:
          node-version: 22
          package-manager-cache: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: clients/go/go.mod
          cache: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,llvm-tools,rustfmt
      - name: Allow user namespaces, in which buildah runs the images
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: make verify test
      - run: make release PGO=yes
        env:
          REGISTRY: ${{ steps.names.outputs.registry }}
          SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
          if-no-files-found: error

  images:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      packages: write
    env:
      REGISTRY: ${{ needs.build.outputs.registry }}
      VERSION: ${{ needs.build.outputs.version }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist
      - name: Push the images and the chart
        env:
          TOKEN: ${{ github.token }}
        run: |
          skopeo login "${REGISTRY%%/*}" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          helm registry login "${REGISTRY%%/*}" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          for archive in *.oci.tar; do
            skopeo copy "oci-archive:$archive" "docker://$REGISTRY/${archive%-"$VERSION"-*}:$VERSION"
          done
          # The image of the command line has the name of the chart.
          helm push "trilith-$VERSION.tgz" "oci://$REGISTRY/charts"

  page:
    needs: [build, images]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      VERSION: ${{ needs.build.outputs.version }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          name: dist
          path: dist
      - name: Create the release
        run: |
          gh release create "v$VERSION" dist/* --verify-tag --title "Trilith $VERSION" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/v$VERSION/CHANGELOG.md)."
      - name: Create the tag of the Go module
        run: |
          gh api "repos/$GITHUB_REPOSITORY/git/refs" \
            --raw-field ref="refs/tags/clients/go/v$VERSION" --raw-field sha="$(git rev-parse HEAD)"

  python:
    if: vars.PUBLISH_PYPI == 'true'
    needs: [build, page]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      id-token: write
    env:
      VERSION: ${{ needs.build.outputs.version }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist
      - run: mkdir dist && mv "trilith-$VERSION.tar.gz" ./*.whl dist
      - uses: pypa/gh-action-pypi-publish@release/v1

  typescript:
    if: vars.PUBLISH_NPM == 'true'
    needs: page
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist
      # The npm of older versions has no trusted publishing.
      - uses: actions/setup-node@v5
        with:
          node-version: 24
          package-manager-cache: false
      - run: npm publish --ignore-scripts ./trilith-npm-*.tgz

  java:
    if: vars.MAVEN_REPOSITORY != ''
    needs: [build, page]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist
      # This action configures the server `github` with GITHUB_TOKEN.
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 17
      - env:
          GITHUB_TOKEN: ${{ github.token }}
          NAME: trilith-client-${{ needs.build.outputs.version }}
          URL: ${{ vars.MAVEN_REPOSITORY }}
        run: |
          mvn --batch-mode deploy:deploy-file -DrepositoryId=github -Durl="$URL" \
            -DpomFile="$NAME.pom" -Dfile="$NAME.jar" -Dsources="$NAME-sources.jar"

  # Cargo cannot upload a finished crate, so it packs the same sources again.
  rust:
    if: vars.PUBLISH_CRATES == 'true'
    needs: page
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: rust-lang/crates-io-auth-action@v1
        id: login
      - env:
          CARGO_REGISTRY_TOKEN: ${{ steps.login.outputs.token }}
        run: |
          cargo publish --locked --no-verify \
            --package trilith-placement --package trilith-proto --package trilith-client

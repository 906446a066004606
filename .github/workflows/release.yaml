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

jobs:
  build:
    strategy:
      matrix:
        include:
          - {runner: ubuntu-24.04, artifact: dist, files: dist}
          # The other files do not depend on the architecture.
          - {runner: ubuntu-24.04-arm, artifact: dist-aarch64, files: dist/*-linux-aarch64.*}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 300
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
      - uses: ./.github/actions/setup
        with:
          cache: false
      - uses: anchore/sbom-action/download-syft@e22c389904149dbc22b58101806040fa8d37a610 # v0.24.0
        with:
          syft-version: v1.44.0
      - run: make verify test
      # Programs that are linked on the runner would need a newer C library than the base image has.
      - run: make release IN_DOCKER=yes
        env:
          REGISTRY: ${{ steps.names.outputs.registry }}
          SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.artifact }}
          path: ${{ matrix.files }}
          if-no-files-found: error

  images:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: read
      id-token: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: dist*
          merge-multiple: true
          path: dist
      - uses: sigstore/cosign-installer@6f9f17788090df1f26f669e9d70d6ae9567deba6 # v4.1.2
      - name: Push and sign the images and the chart
        env:
          REGISTRY: ${{ needs.build.outputs.registry }}
          TOKEN: ${{ github.token }}
        # All tools read the login of Docker.
        run: |
          docker login "${REGISTRY%%/*}" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          scripts/publish.sh dist "$REGISTRY"

  page:
    needs: [build, images]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write
      id-token: write
    env:
      GH_TOKEN: ${{ github.token }}
      VERSION: ${{ needs.build.outputs.version }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: dist*
          merge-multiple: true
          path: dist
      - uses: sigstore/cosign-installer@6f9f17788090df1f26f669e9d70d6ae9567deba6 # v4.1.2
      - name: Sign the checksums of both architectures
        working-directory: dist
        run: |
          rm SHA256SUMS
          sha256sum -- * >SHA256SUMS
          cosign sign-blob --yes --bundle SHA256SUMS.sigstore.json SHA256SUMS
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
      - uses: actions/download-artifact@v8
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
      - uses: actions/download-artifact@v8
        with:
          name: dist
      - uses: actions/setup-node@v5
        with:
          node-version: 26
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
      - uses: actions/download-artifact@v8
        with:
          name: dist
      # This action configures the server `github` with GITHUB_TOKEN.
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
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
      - uses: rust-lang/crates-io-auth-action@v1
        id: login
      - env:
          CARGO_REGISTRY_TOKEN: ${{ steps.login.outputs.token }}
        run: |
          cargo publish --locked --no-verify \
            --package trilith-keys --package trilith-proto --package trilith-client

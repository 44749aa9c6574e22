name: Set up a native runner
description: Installs Rust, Python, Node.js, Java, micromamba and Redis, which xtask needs.

outputs:
  store:
    description: The arguments that tell `cargo xtask dist` where Redis is.
    value: ${{ runner.os == 'Windows' && '--url redis://127.0.0.1:6379' || '' }}

runs:
  using: composite
  steps:
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      shell: bash
    - uses: actions/setup-python@v7
      with:
        python-version: "3.15"
    - uses: actions/setup-node@v7
      with:
        node-version: 26
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - if: runner.os != 'Windows'
      uses: mamba-org/setup-micromamba@v3
      with:
        micromamba-version: 2.9.0-0
        init-shell: none
    - if: runner.os == 'Linux'
      run: sudo apt-get update && sudo apt-get install -y redis-server
      shell: bash
    - if: runner.os == 'macOS'
      run: brew install redis
      shell: bash
    # Redis has no Windows build.
    - if: runner.os == 'Windows'
      uses: Vampire/setup-wsl@v7
      with:
        distribution: Ubuntu-24.04
        additional-packages: redis-server
        wsl-version: 1
    - if: runner.os == 'Windows'
      run: service redis-server restart
      shell: wsl-bash {0}

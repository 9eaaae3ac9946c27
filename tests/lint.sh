# shellcheck shell=bash disable=SC2154  # tests/run sources this file, and sets $target and $tools
# The lints of tests/run. A new Python or shell file is checked as soon as it exists.

# Prints the files whose extension or interpreter matches $1.
find_scripts() {
    local file
    git ls-files -z --cached --others --exclude-standard | while IFS= read -rd '' file; do
        [ -f "$file" ] || continue
        [[ $file != *.rs && $file != *.md ]] || continue
        if [[ $file =~ \.($1)$ ]] || head -n 1 "$file" | grep -aqE "^#!.*[/ ]($1)( |\$)"; then
            echo "$file"
        fi
    done
}

# Prints the files that the linter $1 checks.
files_for() {
    case $1 in
        shellcheck) find_scripts 'sh|bash|dash' ;;
        ruff) find_scripts 'py|python[0-9.]*' ;;
        mypy) find_scripts 'py|python[0-9.]*' | grep -vE '(^|/)tests/' ;;
    esac | grep -vxFf <(sed -n "s/^$1  *//p" tests/tools/unchecked.txt)
}

# Runs a linter, whose command is $@, on its files.
check_files() {
    local files
    git rev-parse --git-dir > /dev/null || return 127
    mapfile -t files < <(files_for "${1##*/}")
    "$@" "${files[@]}"
}

# Checks each file alone, because mypy refuses two files with the same name.
mypy() {
    local file status=0
    for file; do
        # The benchmarks import the tests' launcher. Its types are used, but it is not checked.
        MYPYPATH=$(dirname "$file"):tests/support "$tools/python/bin/mypy" --strict --scripts-are-modules \
            --untyped-calls-exclude=kazoo --follow-untyped-imports --follow-imports=silent \
            --no-error-summary --cache-dir "$target/mypy" "$file" || status=$?
    done
    return $status
}

build_api_documentation() {
    RUSTDOCFLAGS="-D warnings" cargo doc --locked --quiet --workspace --lib --no-deps
}

# The programs for `cargo fuzz` are outside the workspace.
lint_fuzzers() {
    local package=tests/fuzz/guided
    cp Cargo.lock "$package"
    cargo_component fmt --manifest-path "$package/Cargo.toml" --check || return
    cargo_component clippy --quiet --manifest-path "$package/Cargo.toml" --target-dir "$target/fuzz/lint" \
        --no-default-features --config profile.dev.opt-level=0 -- -D warnings
}

lint() {
    step rustfmt cargo_component fmt --all --check
    step clippy cargo_component clippy --quiet --workspace --all-targets --locked -- -D warnings
    step "rustfmt and clippy of the fuzzers" lint_fuzzers
    step shellcheck check_files shellcheck --external-sources
    step ruff check_files "$tools/python/bin/ruff" check --quiet --no-cache --isolated --line-length 110 \
        --target-version py314
    step mypy check_files mypy
    step actionlint "$tools/conda/bin/actionlint" .github/workflows/*.yml
    step licences "$tools/conda/bin/cargo-deny" --locked check licenses sources
    step tsc "$tools/npm/node_modules/.bin/tsc" -p crates/admin/src/console/jsconfig.json
}

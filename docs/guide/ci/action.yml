# Installs Tribunal, and runs a campaign if you name one. Replace OWNER with the owner of Tribunal's repository:
#   - uses: OWNER/tribunal/docs/guide/ci@main
#     with: { campaign: campaigns/pull-request.toml }
name: Tribunal
description: Installs Tribunal, runs a campaign of linearizability tests and reports new failures
inputs:
  campaign:
    description: The campaign file. Without it, the action only adds `tribunal` to PATH.
    required: false
  out:
    description: The directory for the results
    default: results
  block:
    description: The set of seeds, such as the number of the workflow run
    default: "1"
runs:
  using: composite
  steps:
    - id: source
      shell: bash
      run: |
        cd "$GITHUB_ACTION_PATH/../../.."
        digest=$(find . \( -name .git -o -name target \) -prune -o -type f -exec sha256sum {} + | sort | sha256sum)
        echo "digest=${digest%% *}" >>"$GITHUB_OUTPUT"
        echo "$RUNNER_TEMP/tribunal/bin" >>"$GITHUB_PATH"
    - id: cache
      uses: actions/cache/restore@v6
      with:
        path: ${{ runner.temp }}/tribunal
        key: tribunal-of-source-${{ runner.arch }}-${{ steps.source.outputs.digest }}
    # The runner has checked out the reference with this action, so the digest above identifies the version. Only a
    # version tag has an archive. Any other reference, and a local copy, is built from that source.
    - if: steps.cache.outputs.cache-hit != 'true'
      shell: bash
      env:
        REPOSITORY: ${{ github.action_repository || github.repository }}
        REFERENCE: ${{ github.action_ref }}
      run: |
        source=$GITHUB_ACTION_PATH/../../..
        case $REFERENCE in
          v[0-9]*.*.*)
            release=$GITHUB_SERVER_URL/$REPOSITORY/releases/download/$REFERENCE
            sh "$GITHUB_ACTION_PATH/install.sh" "$release" "$source" "$RUNNER_TEMP/tribunal"
            ;;
          *) cargo install --locked --path "$source" --root "$RUNNER_TEMP/tribunal" ;;
        esac
    # Saved at once, because a job that finds a bug fails.
    - if: steps.cache.outputs.cache-hit != 'true'
      uses: actions/cache/save@v6
      with:
        path: ${{ runner.temp }}/tribunal
        key: ${{ steps.cache.outputs.cache-primary-key }}
    - if: inputs.campaign != ''
      shell: bash
      env:
        CAMPAIGN: ${{ inputs.campaign }}
        OUT: ${{ inputs.out }}
        BLOCK: ${{ inputs.block }}
      run: tribunal campaign "$CAMPAIGN" --block "$BLOCK" --out "$OUT"

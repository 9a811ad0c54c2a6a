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
runs:
  using: composite
  steps:
    # A version tag selects that release. Any other reference selects the latest one.
    - shell: bash
      env:
        REPOSITORY: ${{ github.action_repository || github.repository }}
        REFERENCE: ${{ github.action_ref }}
      run: |
        case $REFERENCE in
          v[0-9]*) release=download/$REFERENCE ;;
          *) release=latest/download ;;
        esac
        sh "$GITHUB_ACTION_PATH/install.sh" "$GITHUB_SERVER_URL/$REPOSITORY/releases/$release" \
          "$GITHUB_ACTION_PATH/../../.." "$RUNNER_TEMP/tribunal"
        echo "$RUNNER_TEMP/tribunal/bin" >>"$GITHUB_PATH"
    - if: inputs.campaign != ''
      shell: bash
      env:
        CAMPAIGN: ${{ inputs.campaign }}
        OUT: ${{ inputs.out }}
      run: tribunal campaign "$CAMPAIGN" --out "$OUT"

# Copy to .gitlab-ci.yml, with the campaign files in campaigns/.
# The private network and the volatile disk need a runner with user namespaces and /dev/fuse, such as a privileged one.
stages: [run, merge]

# Set the address here, because merge requests from forks cannot read the project's variables.
variables:
  TRIBUNAL_SOURCE: https://gitlab.com/OWNER/tribunal # the address of Tribunal's repository

default:
  image: rust:1
  # Cargo builds again only if the source has a new commit.
  cache: &binary
    key: tribunal-binary
    paths: [.tribunal]
    when: always
  before_script:
    - cargo install --locked --git "$TRIBUNAL_SOURCE" --root .tribunal tribunal
    - export PATH="$PWD/.tribunal/bin:$PATH"

pull-request:
  stage: run
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  script:
    - tribunal campaign campaigns/pull-request.toml --out results
  artifacts:
    when: always
    paths: [results]
    reports:
      junit: results/junit.xml

# A violation does not fail its shard. The merge job gives the verdict.
shard:
  stage: run
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule"
  parallel: 4
  # Hosted runners stop a job after 3 hours, and then upload nothing. The budget leaves time to build and upload.
  timeout: 3h
  script:
    - >-
      tribunal campaign campaigns/nightly.toml --block "$CI_PIPELINE_IID" --shard "$CI_NODE_INDEX/$CI_NODE_TOTAL"
      --budget 2h30m --fail-on harness --out "shards/$CI_NODE_INDEX"
  artifacts:
    when: always
    paths: [shards]

merge:
  stage: merge
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule"
      when: always
  # Last night's summary is the baseline for new failures.
  cache:
    - *binary
    - key: tribunal-baseline
      paths: [baseline]
      when: always
  script:
    - tribunal merge shards/* --baseline baseline --out results
  after_script:
    - mkdir -p baseline && cp results/summary.json baseline/
  artifacts:
    when: always
    paths: [results]
    reports:
      junit: results/junit.xml

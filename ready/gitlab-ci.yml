# For GitLab: `include` this file or copy it to .gitlab-ci.yml. Merge requests run for 5 minutes, schedules for 150.
# It installs the checked-out repository. In another project, set SPLITBRAIN to where splitbrain comes from, such as
# SPLITBRAIN: "splitbrain[docker] @ git+https://git.example.org/testing/splitbrain@main".
variables:
  SPLITBRAIN: ".[docker]"
  # With "--archive failed-runs.tar.gz", the files of failed runs are uploaded too. They can contain secrets.
  SPLITBRAIN_ARCHIVE: ""

.splitbrain:
  image: python:3.12-bookworm
  before_script:
    - pip install "$SPLITBRAIN"
  cache:
    key: splitbrain-store-$CI_JOB_NAME_SLUG  # or a merge request could replace the store of the nights
    paths:  # only the records, without histories, logs and the files of nodes
      - store/*/campaign.json
      - store/*/summary.json
      - store/*/*-*/job.json
      - store/*/*-*/row.json
      - store/.points
    when: always  # or the next night would know nothing of a failure
  artifacts:
    when: always
    access: developer  # or anyone could download the archive of a public project
    paths: [report, failed-runs.tar.gz]
    reports:
      junit: report/junit.xml

# Runs on every runner. Real processes (`--env local`) need one that allows namespaces, with `privileged = true` in its
# configuration, and the packages iptables and util-linux; then omit `--env sim`.
splitbrain:
  extends: .splitbrain
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  script:
    - splitbrain campaign ready/pull-request.toml --env sim --gate --report junit,markdown,html --to report $SPLITBRAIN_ARCHIVE

# Needs a runner with `privileged = true`, as every use of docker:dind does. On any other runner, remove `services` and
# `variables`, and add `--env sim --points-hit 0`.
splitbrain-night:
  extends: .splitbrain
  timeout: 3h  # the most that GitLab's hosted runners allow; --wall leaves time for the last runs and the report
  services: ["docker:27-dind"]
  variables:
    DOCKER_HOST: tcp://docker:2375
    DOCKER_TLS_CERTDIR: ""
    SPLITBRAIN_PUBLISH_PORTS: "1"  # clients reach the nodes through ports of the service `docker`
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule"
  script:
    - splitbrain campaign ready/night.toml --wall 9000 --gate --report junit,markdown,html --to report $SPLITBRAIN_ARCHIVE

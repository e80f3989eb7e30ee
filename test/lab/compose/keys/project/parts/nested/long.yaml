services:
  included-long:
    image: busybox:lab
    init: true
    command: sleep 1000000
    env_file: nested/one.env
    environment: { SUBSTITUTED: "${INCLUDED:?}" }

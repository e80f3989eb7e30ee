services:
  base: { image: "busybox:lab", init: true, command: sleep 1000000, working_dir: /etc }

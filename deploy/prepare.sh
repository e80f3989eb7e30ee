#!/bin/sh
# Builds Shoal when npm installs it from a clone or a git URL.
if [ "${npm_config_global:-}" = true ] && [ ! -d node_modules ]; then
  echo 'With --global, npm does not install the tools that build Shoal. In a clone, run: npm run package -- npm && npm install --global dist/packages/shoal-*.tgz' >&2
  exit 1
fi
bash deploy/setup.sh node && npm run -s build && exec node dist/deploy/package/package.js release

services:
  built-short:
    environment: { OVERRIDDEN: "${INCLUDED:?}" }

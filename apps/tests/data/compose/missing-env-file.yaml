# A project that expects the user to create a file first.
services:
  api:
    image: example/api
    env_file: .env.production

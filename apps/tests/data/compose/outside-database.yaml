# Two services that use a database outside the project.
x-app: &app
  image: example/api
  environment:
    DATABASE_URL: ${DATABASE_URL:-postgresql://shop:hunter2@db.example.com/shop}
services:
  api: {<<: *app, expose: [8000]}
  worker: *app

# Volumes that exist outside the project, and that `docker compose down -v` could delete.
services:
  store:
    image: example/store
    expose: [7000]
    volumes:
      - named:/named
      - shared:/shared
      - remote:/remote
      - directory:/directory
      - /anonymous
volumes:
  named: {name: users-named-volume}
  shared: {external: true, name: users-external-volume}
  remote:
    driver_opts: {type: nfs, o: addr=users-nas, device: ":/export"}
  directory:
    driver_opts: {type: none, o: bind, device: ./app}

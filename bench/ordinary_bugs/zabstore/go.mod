module zabstore

go 1.19

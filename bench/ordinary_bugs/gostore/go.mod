module gostore

go 1.19

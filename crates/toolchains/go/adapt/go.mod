module adapt

go 1.24

module example.com/certificates

go 1.26

require orlop.dev/sdk v0.0.0

replace orlop.dev/sdk => ./sdk

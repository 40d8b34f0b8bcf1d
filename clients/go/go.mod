module payswitch

go 1.23

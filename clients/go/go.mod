module payswitch

go 1.27.0

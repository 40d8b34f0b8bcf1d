"""A bridge from payswitch's `http` channel to Shouqianba (docs/providers/shouqianba.md).

`server` takes the five calls, `charges` and `refunds` decide what is certain, `terminal` keeps the
daily key, and `upay` is Shouqianba's wire format. Tested in tests/python/shouqianba.
"""

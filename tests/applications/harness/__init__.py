"""What the tests of all applications share."""

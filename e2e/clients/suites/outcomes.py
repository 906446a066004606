"""A plugin of pytest that writes the outcome of each phase of each test to a file."""

import os


def pytest_runtest_logreport(report):
    with open(os.environ["SUITE_OUTCOMES"], "a", encoding="utf-8") as file:
        print(report.outcome, report.nodeid, file=file)

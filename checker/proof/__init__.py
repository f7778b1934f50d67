"""What checkers report: findings, gaps, and anomalies with their proofs.

This is a low layer. Drivers, the store and the reports import it, so it imports no checker.
"""

from django.db.migrations import Migration as Base, RunPython
from leasehold.django import create_table


class Migration(Base):
    dependencies = [("shop", "0001_initial")]
    operations = [RunPython(create_table, RunPython.noop)]

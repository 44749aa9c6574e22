from django.urls import path
from shop.views import deposit

urlpatterns = [path("accounts/<int:pk>/deposit", deposit)]  # "int:" parses the id
